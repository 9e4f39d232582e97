package bootstrap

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
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/discovery"
	"github.com/boursemq/bourse/replicate/internal/features"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
	"github.com/boursemq/bourse/storage"
)

// Starter gets a node into its cluster: at once if its data is good, or else by forming the cluster, joining it or rejoining it. The node
// calls start, then runs Run, and in the end calls release. Anyone may call damaged and OtherMembers.
type Starter struct {
	env Env

	lock       io.Closer        // on the directory, until Dragonboat takes it
	blank      datadir.Contents // the open log, while the directory has no data
	unverified bool             // the log was not read completely before Dragonboat started
	corrupt    error            // why the data is Lost, if start has found it corrupt
	exited     bool             // Exit has been called
}

// Env is what a Starter needs from its node.
type Env struct {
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
	Timing      timing.Timeouts
	Logger      *slog.Logger

	// Promise is the proposal of a new cluster to which an earlier process has bound this node, or nil.
	Promise *membership.Proposal

	// HostConfig is for Dragonboat. Without a TransportFactory the node stands in for an earlier release, which only tests do.
	HostConfig config.NodeHostConfig

	// Log has the file system and the limits of the node's log.
	Log raftlog.Options

	Cluster   *clustermap.Map
	Peers     *peers.Table
	Problems  *problems.List
	Stopper   *stopper.Stopper
	Followers *flowcontrol.Throttle
	Transport *transport.Transport
	Identity  *fencing.Tracker
	Features  *features.Negotiator
	Host      *rafthost.Host
	Groups    *group.Registry
	Health    *health.Monitor
	Finder    *discovery.Finder

	// Admits reports whether this node can give other members new replicas.
	Admits func() bool

	// FreeSpace returns the free bytes on the volume of a directory. nil means the operating system's answer.
	FreeSpace func(dir string) (int64, error)

	// Exit is told of an error after which the node cannot go on. It usually ends the process.
	Exit func(error)
}

// ErrReplaced is the error of start for a node that finds out that the cluster has replaced it. A second attempt usually succeeds as a
// new node, since the directory says so by then.
var ErrReplaced = fmt.Errorf("%w: the cluster has replaced this node, and it cannot note that in its directory", bourse.ErrStorage)

// New returns the entry of a node. It does not touch the directory yet.
func New(env Env) *Starter {
	if env.FreeSpace == nil {
		env.FreeSpace = storage.OS.Free
	}
	return &Starter{env: env}
}

// Start opens the directory and the transport, and starts Dragonboat if the data may vote. The caller must have claimed the directory,
// and must call release, also after an error.
func (e *Starter) Start() error {
	if err := e.checkRemoved(); err != nil {
		return err
	}
	var c datadir.Contents
	defer c.Close()
	err := datadir.Adopt(e.env.Dir)
	if err == nil || errors.Is(err, datadir.ErrCorrupt) {
		if err := e.env.Features.Load(); err != nil {
			return err
		}
	}
	if err == nil {
		c, err = e.openContents()
	}
	if err != nil && !(errors.Is(err, datadir.ErrCorrupt) && e.rejoinsIfCorrupt()) {
		return err
	}
	return e.enter(&c, err)
}

// Release closes what start has opened and Dragonboat has not taken over.
func (e *Starter) Release() {
	_ = e.env.Transport.Close()
	e.env.Identity.Close()
	e.blank.Close()
	e.unlock()
}

// openContents opens the log of the node. The caller closes the result, also after an error.
func (e *Starter) openContents() (datadir.Contents, error) {
	log := e.env.Log
	log.Damaged = e.HandleCorruption
	log.Acked = e.env.Followers.Acked
	log.Applied = func(groupID uint64) uint64 {
		if !e.env.Transport.IsAttached() { // Followers hears nothing from Dragonboat's own transport
			return 0
		}
		return e.env.Groups.AppliedIndex(groupID)
	}
	log.Storage.Logger = e.env.Logger
	log.Storage.CacheBytes = e.env.CacheBytes
	log.Storage.Soon = func(again func()) { time.AfterFunc(time.Second, again) }
	return datadir.Open(e.env.Dir, datadir.OpenOptions{
		NodeID: e.env.NodeID, Log: log, KeepDamaged: e.env.KeepDamaged, Verify: !e.toleratesCorruption(),
	})
}

// startHost starts Dragonboat, which takes over the contents of the directory. After an error they are closed.
func (e *Starter) startHost(c datadir.Contents) error {
	hc := e.env.HostConfig
	e.env.Cluster.SetOwner(c.Owner)
	e.unverified = c.Unverified
	err := e.chooseRaftAddresses(&hc, &c)
	if err == nil {
		e.unlock() // Dragonboat takes the same lock
		err = e.env.Host.Start(hc, c.Store, e.env.Logger)
	}
	if err != nil {
		c.Close()
		return err
	}
	if c.Store != nil {
		e.env.Stopper.Go(e.scrub) // until the node closes, which waits for it
	}
	return nil
}

func (e *Starter) unlock() {
	if e.lock != nil {
		_ = e.lock.Close()
		e.lock = nil
	}
}

// enter starts the Raft host if the data may vote, as far as can be told now. corrupt says why it may not. The caller closes c.
func (e *Starter) enter(c *datadir.Contents, corrupt error) (err error) {
	if e.env.HostConfig.Expert.TransportFactory == nil { // a test's stand-in for an earlier release
		if corrupt == nil && !c.Used {
			err = datadir.StoreError(c.Assign(datadir.Owner{Node: e.env.NodeID}))
		}
		err = cmp.Or(corrupt, err)
		if err != nil {
			return err
		}
		return e.startHost(c.Take())
	}
	fresh := !datadir.Exists(e.env.Dir, datadir.IdentityFile)
	var record identity.Record
	err = e.env.Identity.WithFile(func(file *datadir.IdentityStore) (err error) {
		record, err = e.identify(file, c, corrupt)
		return err
	})
	if err != nil {
		return err
	}
	e.env.Identity.Begin(record)
	if record.Blank() && e.env.Joins {
		e.env.Cluster.SetSeeker(&membership.Seeker{
			Node: record.Node, Address: e.env.Address, Expect: e.env.Expect, Promise: e.env.Promise,
			Replicas: e.env.Replicas, Zone: e.env.Zone,
		})
	}
	if err := e.env.Transport.Open(); err != nil {
		return datadir.StartError(err)
	}
	if record.Blank() {
		e.blank = c.Take()
	}
	good := record.Phase == identity.Member && e.probe()
	if err := e.checkRemoved(); err != nil || !good {
		return err
	}
	if e.env.Joins {
		if err := e.env.Finder.CheckAlone(); err != nil {
			return err
		}
	}
	err = e.startHost(c.Take())
	if fresh && errors.Is(err, bourse.ErrForeignDir) {
		e.env.Identity.Close()
		_ = os.Remove(filepath.Join(e.env.Dir, datadir.IdentityFile)) // Dragonboat knows more about a directory of an earlier release
	}
	return err
}

// checkRemoved returns the error of Start for a node that knows that it is out.
func (e *Starter) checkRemoved() error {
	switch {
	case !e.env.Cluster.Removed():
		return nil
	case e.env.Cluster.Replaced():
		return ErrReplaced
	}
	return datadir.ErrRemoved
}
