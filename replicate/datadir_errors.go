package replicate

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
)

// settingError says that Config does not fit a directory whose data is good. It matches ErrForeignDir, but lacks the text of that error,
// which would invite an operator to empty the directory.
type settingError string

func (e settingError) Error() string { return "bourse: " + string(e) }
func (settingError) Unwrap() error   { return bourse.ErrForeignDir }

// errOtherClusterName cannot show the right name, since the directory has only a hash of it.
const errOtherClusterName = settingError("Config.Cluster is not the name with which this directory was created. The data is unharmed, " +
	"so do not empty the directory: set Cluster to the name that the other members have, or correct Dir if it is another cluster's")

func (n *Node) otherMembers() error {
	book := &n.transport.book
	book.mu.Lock()
	defer book.mu.Unlock()
	return n.otherMembersThan(book.saved.Library)
}

// otherMembersThan takes the members that the cluster was formed with, or nil if they are not known.
func (n *Node) otherMembersThan(names map[uint64]string) error {
	formed := "other members"
	if names != nil {
		formed = fmt.Sprint("the ids ", slices.Sorted(maps.Keys(names)))
	}
	return settingError(fmt.Sprintf("Config.Members has the ids %v, but the cluster in this directory was formed with %s. The data is "+
		"unharmed, so do not empty the directory: set Members as it was. Members cannot be added or removed",
		slices.Sorted(maps.Keys(n.cfg.Members)), formed))
}

// started converts an error or a panic of starting a NodeHost to an error of package bourse. The library does not
// export the errors about its directory, so started recognises them by their text.
func started(err error) error {
	text := err.Error()
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(p string) bool { return strings.Contains(text, p) })
	}
	var port *net.OpError
	switch {
	case errors.As(err, &port):
		return err
	case errors.Is(err, os.ErrPermission): // its text may name the file LOCK
	case has("lock directory", "lock data directory", "LOCK", "resource temporarily unavailable"):
		return fmt.Errorf("%w: %w", bourse.ErrDirInUse, err)
	case has("deployment ID"):
		return errOtherClusterName
	case has("hostname changed", "not the owner", "incompatible", "logdb type", "hard settings"):
		return fmt.Errorf("%w: %w", bourse.ErrForeignDir, err)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}

// opened converts an error of starting a replica to an error of package bourse.
func (n *Node) opened(err error) error {
	switch {
	case errors.Is(err, dragonboat.ErrClosed):
		return bourse.ErrClosed
	case errors.Is(err, dragonboat.ErrInvalidShardSettings):
		return n.otherMembers()
	case errors.Is(err, dragonboat.ErrReplicaRemoved):
		return fmt.Errorf("%w: this node was removed from the shard", bourse.ErrForeignDir)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}
