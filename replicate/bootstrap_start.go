package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// entry gets a node into its cluster: at once if its data is good, or else by forming the cluster, joining it or rejoining it. The node
// calls start, then runs watchRoster, and in the end calls release. Anyone may call damaged and otherMembers.
type entry struct {
	env entryEnv

	lock       io.Closer // on the directory, until Dragonboat takes it
	blank      contents  // the open log, while the directory has no data
	unverified bool      // the log was not read completely before Dragonboat started
	corrupt    error     // why the data is Lost, if start has found it corrupt
	exited     bool      // Exit has been called
}

// entryEnv is what an entry needs from its node.
type entryEnv struct {
	// These are from the node's Config.
	NodeID      uint64
	Address     string
	Dir         string
	Members     map[uint64]string
	Joins       bool
	Expect      int
	Replicas    int // what the node asks of a new cluster, as in membership.Table
	Zone        string
	NoRejoin    bool
	KeepDamaged bool
	CacheBytes  int
	Timing      timings
	Logger      *slog.Logger

	// Promise is the proposal of a new cluster to which an earlier process has bound this node, or nil.
	Promise *membership.Proposal

	// HostConfig is for Dragonboat. Without a TransportFactory the node stands in for an earlier release, which only tests do.
	HostConfig config.NodeHostConfig

	// Log has the file system and the limits of the node's log.
	Log raftlog.Options

	Cluster   *clusterMap
	Peers     *peers
	Problems  *problems
	Stopper   *stopper
	Followers *catchUps
	Transport *transport
	Identity  *roster
	Features  *features
	Host      *raftHost
	Groups    *registry
	Health    *health
	Finder    *finder

	// Admits reports whether this node can give other members new replicas.
	Admits func() bool

	// FreeSpace returns the free bytes on the volume of a directory. nil means the operating system's answer.
	FreeSpace func(dir string) (int64, error)

	// Exit is told of an error after which the node cannot go on. It usually ends the process.
	Exit func(error)
}

// errReplaced is the error of start for a node that finds out that the cluster has replaced it. A second attempt usually succeeds as a
// new node, since the directory says so by then.
var errReplaced = fmt.Errorf("%w: the cluster has replaced this node, and it cannot note that in its directory", bourse.ErrStorage)

// newEntry returns the entry of a node. It does not touch the directory yet.
func newEntry(env entryEnv) *entry {
	if env.FreeSpace == nil {
		env.FreeSpace = storage.OS.Free
	}
	return &entry{env: env}
}

// start opens the directory and the transport, and starts Dragonboat if the data may vote. The caller must have claimed the directory,
// and must call release, also after an error.
func (e *entry) start() error {
	if err := e.checkRemoved(); err != nil {
		return err
	}
	var c contents
	defer c.close()
	err := adoptDir(e.env.Dir)
	if err == nil || errors.Is(err, errCorrupt) {
		if err := e.env.Features.loadFeatures(); err != nil {
			return err
		}
	}
	if err == nil {
		c, err = e.openContents()
	}
	if err != nil && !(errors.Is(err, errCorrupt) && e.mendsDamage()) {
		return err
	}
	return e.enter(&c, err)
}

// release closes what start has opened and Dragonboat has not taken over.
func (e *entry) release() {
	_ = e.env.Transport.Close()
	e.env.Identity.Close()
	e.blank.close()
	e.unlock()
}

// openContents opens the log of the node. The caller closes the result, also after an error.
func (e *entry) openContents() (contents, error) {
	log := e.env.Log
	log.Damaged = e.damaged
	log.Acked = e.env.Followers.acked
	log.Applied = func(groupID uint64) uint64 {
		if !e.env.Transport.isAttached() { // Followers hears nothing from Dragonboat's own transport
			return 0
		}
		return e.env.Groups.applied(groupID)
	}
	log.Storage.Logger = e.env.Logger
	log.Storage.CacheBytes = e.env.CacheBytes
	log.Storage.Soon = func(again func()) { time.AfterFunc(time.Second, again) }
	return openContents(e.env.Dir, openOptions{NodeID: e.env.NodeID, Log: log, KeepDamaged: e.env.KeepDamaged, Verify: !e.keepsDamage()})
}

// startHost starts Dragonboat, which takes over the contents of the directory. After an error they are closed.
func (e *entry) startHost(c contents) error {
	hc := e.env.HostConfig
	e.env.Cluster.setOwner(c.self)
	e.unverified = c.unverified
	err := e.nameMembers(&hc, &c)
	if err == nil {
		e.unlock() // Dragonboat takes the same lock
		err = e.env.Host.start(hc, c.store, e.env.Logger)
	}
	if err != nil {
		c.close()
		return err
	}
	if c.store != nil {
		e.env.Stopper.Go(e.scrub) // until the node closes, which waits for it
	}
	return nil
}

func (e *entry) unlock() {
	if e.lock != nil {
		_ = e.lock.Close()
		e.lock = nil
	}
}

// enter starts the Raft host if the data may vote, as far as can be told now. corrupt says why it may not. The caller closes c.
func (e *entry) enter(c *contents, corrupt error) (err error) {
	if e.env.HostConfig.Expert.TransportFactory == nil { // a test's stand-in for an earlier release
		if corrupt == nil && !c.used {
			err = storeError(c.assign(owner{node: e.env.NodeID}))
		}
		err = cmp.Or(corrupt, err)
		if err != nil {
			return err
		}
		return e.startHost(c.take())
	}
	fresh := !exists(e.env.Dir, identityFile)
	var record identity.Record
	err = e.env.Identity.withFile(func(file *recordFile) (err error) {
		record, err = e.identify(file, c, corrupt)
		return err
	})
	if err != nil {
		return err
	}
	e.env.Identity.beginRoster(record)
	if record.Blank() && e.env.Joins {
		e.env.Cluster.setSeeking(&membership.Seeker{
			Node: record.Node, Address: e.env.Address, Expect: e.env.Expect, Promise: e.env.Promise,
			Replicas: e.env.Replicas, Zone: e.env.Zone,
		})
	}
	if err := e.env.Transport.open(); err != nil {
		return started(err)
	}
	if record.Blank() {
		e.blank = c.take()
	}
	good := record.Phase == identity.Member && e.probe()
	if err := e.checkRemoved(); err != nil || !good {
		return err
	}
	if e.env.Joins {
		if err := e.env.Finder.checkAlone(); err != nil {
			return err
		}
	}
	err = e.startHost(c.take())
	if fresh && errors.Is(err, bourse.ErrForeignDir) {
		e.env.Identity.Close()
		_ = os.Remove(filepath.Join(e.env.Dir, identityFile)) // the library knows more about a directory of an earlier release
	}
	return err
}

// checkRemoved returns the error of Start for a node that knows that it is out.
func (e *entry) checkRemoved() error {
	switch {
	case !e.env.Cluster.removed():
		return nil
	case e.env.Cluster.replaced():
		return errReplaced
	}
	return errRemoved
}
