package replicate

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
)

// started converts an error or a panic of starting a NodeHost to an error of package bourse. The library does not
// export the errors about its directory, so started recognises them by their text.
func started(err error) error {
	text := err.Error()
	has := func(parts ...string) bool {
		for _, p := range parts {
			if strings.Contains(text, p) {
				return true
			}
		}
		return false
	}
	var port *net.OpError
	switch {
	case errors.As(err, &port):
		return err
	case errors.Is(err, os.ErrPermission): // its text may name the file LOCK
	case has("lock directory", "lock data directory", "LOCK", "resource temporarily unavailable"):
		return fmt.Errorf("%w: %w", bourse.ErrDirInUse, err)
	case has("hostname changed", "not the owner", "deployment ID", "incompatible", "logdb type", "hard settings"):
		return fmt.Errorf("%w: %w", bourse.ErrForeignDir, err)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}

// opened converts an error of starting a replica to an error of package bourse.
func opened(err error) error {
	switch {
	case errors.Is(err, dragonboat.ErrClosed):
		return bourse.ErrClosed
	case errors.Is(err, dragonboat.ErrInvalidShardSettings):
		return fmt.Errorf("%w: the shard was started with other members", bourse.ErrForeignDir)
	case errors.Is(err, dragonboat.ErrReplicaRemoved):
		return fmt.Errorf("%w: this node was removed from the shard", bourse.ErrForeignDir)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}

// couldBeHost reports whether name can be the name of a host. The names that file systems and file managers create,
// such as lost+found and .Trash-1000, cannot.
func couldBeHost(name string) bool {
	return !strings.HasPrefix(name, ".") && !strings.ContainsAny(name, "+ $@#")
}

// checkHost refuses a directory that was written on another host. The library keeps its data in a folder named after
// the host. So on a host with another name a node would start empty: it would have forgotten what it acknowledged and
// how it voted. That is also so if only the case differs, unless the file system ignores it.
func checkHost(dir string) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() && couldBeHost(e.Name()) && e.Name() != host && !same(filepath.Join(dir, e.Name()), filepath.Join(dir, host)) {
			return fmt.Errorf("%w: %s belongs to host %q, this is %q", bourse.ErrForeignDir, dir, e.Name(), host)
		}
	}
	return nil
}

// same reports whether two paths lead to one file.
func same(a, b string) bool {
	this, err := os.Stat(a)
	if err != nil {
		return false
	}
	other, err := os.Stat(b)
	return err == nil && os.SameFile(this, other)
}
