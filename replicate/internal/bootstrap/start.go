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
	"github.com/boursemq/bourse/replicate/internal/compaction"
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
// calls Start, then Run, and finally Release. HandleCorruption and OtherMembers may be called from any goroutine.
type Starter struct {
	env Env

	lock       io.Closer        // on the directory, until Dragonboat takes it
	blank      datadir.Contents // the open log, while the directory has no data
	unverified bool             // the log was not read completely before Dragonboat started
	corrupt    error            // why the data is Lost, if Start has found it corrupt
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
	Replicas    int  // what the node asks of a new cluster, as in membership.Table
	OnVoters    bool // likewise
	Zone        string
	RestoreID   string
	NoRejoin    bool
	KeepDamaged bool
	CacheBytes  int
	Timing      timing.Timeouts
	Logger      *slog.Logger

	// WhyNotForm says why the node may join a cluster but not form one. It is usually empty.
	WhyNotForm string

	// Promise is the proposal of a new cluster to which an earlier process has bound this node, or nil.
	Promise *membership.Proposal

	// OtherData is Location.OtherData.
	OtherData bool

	// HostConfig is for Dragonboat.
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
	Arbiter   *discovery.Arbiter // nil in tests of fixed members

	Compaction *compaction.Compactor

	// Admits reports whether this node can give other members new replicas.
	Admits func() bool

	// FreeSpace returns the free bytes on the volume of a directory. nil means the operating system's answer.
	FreeSpace func(dir string) (int64, error)

	// Exit is told of an error after which the node cannot go on. It makes the node fail, and returns.
	Exit func(error)
}

// ErrReplaced is the error of Start for a node that finds out that it has to join as a new one. A second attempt usually succeeds,
// since the directory says so by then.
var ErrReplaced = fmt.Errorf("%w: this node has to join as a new one, and it cannot note that in its directory", bourse.ErrStorage)

// New returns the starter of a node. It does not touch the directory yet.
func New(env Env) *Starter {
	if env.FreeSpace == nil {
		env.FreeSpace = storage.OS.Free
	}
	return &Starter{env: env}
}

// Start opens the directory and the transport, and starts Dragonboat if the data may vote. The caller must have claimed the directory,
// and must call Release, also after an error.
func (s *Starter) Start() error {
	if s.env.OtherData {
		return s.enterBesideOtherData()
	}
	if err := s.checkRemoved(); err != nil {
		return err
	}
	var c datadir.Contents
	defer c.Close()
	err := datadir.Adopt(s.env.Dir)
	if err == nil || errors.Is(err, datadir.ErrCorrupt) {
		if err := s.env.Features.Load(); err != nil {
			return err
		}
	}
	if err == nil {
		c, err = s.openContents()
	}
	if err != nil && !(errors.Is(err, datadir.ErrCorrupt) && s.rejoinsIfCorrupt()) {
		return err
	}
	return s.enter(&c, err)
}

// Release closes what Start has opened and Dragonboat has not taken over.
func (s *Starter) Release() {
	_ = s.env.Transport.Close()
	s.env.Identity.Close()
	s.blank.Close()
	s.unlock()
}

// openContents opens the log of the node. The caller closes the result, also after an error.
func (s *Starter) openContents() (datadir.Contents, error) {
	log := s.env.Log
	log.Corrupt = s.HandleCorruption
	log.Acked = s.env.Followers.Acked
	log.Applied = s.env.Groups.AppliedIndex
	log.Storage.Logger = s.env.Logger
	log.Storage.CacheBytes = s.env.CacheBytes
	log.Storage.Soon = func(again func()) { time.AfterFunc(time.Second, again) }
	return datadir.Open(s.env.Dir, datadir.OpenOptions{
		NodeID: s.env.NodeID, Log: log, KeepDamaged: s.env.KeepDamaged, Verify: !s.toleratesCorruption(),
		// A rejoin could give up the only copy of a queue. Only the layout tells, so the decision is left to scrub.
		DeferCorruption: s.env.Cluster.Placed() && s.rejoinsIfCorrupt(),
	})
}

// startHost starts Dragonboat, which takes over the contents of the directory. After an error they are closed.
func (s *Starter) startHost(c datadir.Contents) error {
	hc := s.env.HostConfig
	s.env.Cluster.SetOwner(c.Owner)
	s.unverified = c.Unverified
	err := s.chooseRaftAddresses(&hc, &c)
	if err == nil {
		s.unlock() // Dragonboat takes the same lock
		err = s.env.Host.Start(hc, c.Store, s.env.Logger)
	}
	if err != nil {
		c.Close()
		return err
	}
	if c.Store != nil {
		s.env.Stopper.Go(s.scrub) // until the node closes, which waits for it
	}
	return nil
}

func (s *Starter) unlock() {
	if s.lock != nil {
		_ = s.lock.Close()
		s.lock = nil
	}
}

// enter establishes the node's identity and opens the transport. It starts Dragonboat if the data may vote, as far as the node can tell
// now. corrupt is the corruption found so far, or nil. The caller closes c.
func (s *Starter) enter(c *datadir.Contents, corrupt error) (err error) {
	fresh := !datadir.Exists(s.env.Dir, datadir.IdentityFile)
	var record identity.Record
	err = s.env.Identity.WithFile(func(file *datadir.IdentityStore) (err error) {
		record, err = s.identify(file, c, corrupt)
		return err
	})
	if err != nil {
		return err
	}
	s.env.Identity.Begin(record)
	if record.Blank() && s.env.Joins {
		s.env.Cluster.SetSeeker(s.seeker())
	}
	surveys := s.env.Joins && !record.Blank()
	if surveys {
		if err := s.env.Arbiter.Hold(); err != nil {
			return err
		}
	}
	if err := s.env.Transport.Open(); err != nil {
		return datadir.StartError(err)
	}
	if record.Blank() {
		s.blank = c.Take()
	}
	judge := func() error { return nil }
	if surveys {
		judge = s.env.Finder.FirstSurvey()
	}
	good := record.Phase == identity.Member && s.probe()
	err = judge()
	s.awaitDrop()
	if errors.Is(err, discovery.ErrStartAgain) {
		return ErrReplaced
	}
	if err := cmp.Or(s.checkRemoved(), err); err != nil || !good || s.env.Cluster.Held() != "" {
		return err
	}
	err = s.startHost(c.Take())
	if fresh && errors.Is(err, bourse.ErrForeignDir) {
		s.env.Identity.Close()
		// Dragonboat has refused a directory that had no IDENTITY, so the identity that this start created for it is wrong.
		_ = os.Remove(filepath.Join(s.env.Dir, datadir.IdentityFile))
	}
	return err
}

// seeker returns what an empty node tells others while it looks for its cluster.
func (s *Starter) seeker() *membership.Seeker {
	left, restoreID := datadir.HasLeft(s.env.Dir)
	seeker := &membership.Seeker{
		Node: s.env.NodeID, Address: s.env.Address, Expect: s.env.Expect, Replicas: s.env.Replicas, OnVoters: s.env.OnVoters,
		Zone: s.env.Zone, Naming: s.env.Cluster.OwnNaming(),
		JoinsOnly: left || s.env.RestoreID != "", RestoreID: s.env.RestoreID, Left: restoreID,
	}
	if !seeker.JoinsOnly {
		seeker.Promise = s.env.Promise
	}
	return seeker
}

// awaitDrop waits briefly if the cluster is just removing this node for having stayed away. The node can then join as a new one within
// this Start. Otherwise its broker would open, only to be shut down.
func (s *Starter) awaitDrop() {
	for limit := time.Now().Add(s.env.Timing.Request()); time.Now().Before(limit); {
		table := s.env.Cluster.Table()
		if table == nil {
			return
		}
		m, _ := table.Member(s.env.NodeID)
		if m.Role != membership.Removing || !m.Replaced || !s.env.Stopper.Sleep(s.env.Timing.RTT) {
			return
		}
	}
}

// checkRemoved returns the error of Start for a node that knows that it was removed, and otherwise nil.
func (s *Starter) checkRemoved() error {
	switch {
	case !s.env.Cluster.Removed():
		return nil
	case s.env.Cluster.Replaced() || !s.env.NoRejoin:
		return ErrReplaced
	}
	return datadir.ErrRemoved
}
