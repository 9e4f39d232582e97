package rafthost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/lni/vfs"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// Host is a node's instance of Dragonboat. It exists before Dragonboat starts, which happens only once the data of the node may vote.
// Its methods may be called concurrently, and speak of nodes where Dragonboat speaks of replicas.
type Host struct {
	self    uint64
	cluster *clustermap.Map
	faults  Faults

	host    *dragonboat.NodeHost // set by Start before running, as are store and log
	store   *raftlog.Store
	log     *slog.Logger
	running atomic.Bool
	started chan struct{}

	starting chansync.Mutex // see StartReplica

	silenced chan struct{} // closed by Close, when no step of Dragonboat can have an effect any more
	wire     io.Closer     // the transport, if it is the node's own
}

// New returns the host of the node self. Dragonboat does not run yet.
func New(self uint64, cluster *clustermap.Map) *Host {
	return &Host{self: self, cluster: cluster, started: make(chan struct{}), silenced: make(chan struct{})}
}

// Start starts Dragonboat on a log store, or on Dragonboat's own Pebble store if store is nil. It may succeed only once. After an error
// the caller closes the store.
func (h *Host) Start(hc config.NodeHostConfig, store *raftlog.Store, log *slog.Logger) error {
	h.store = store
	h.log = log
	h.wire, _ = hc.Expert.TransportFactory.(io.Closer)
	if store != nil {
		files := guardedFS{FS: cmp.Or[vfs.FS](hc.Expert.FS, datadir.DragonboatFS), host: h}
		hc.Expert.FS = stableSnapshotDirs{FS: files, cluster: h.cluster}
		hc.Expert.LogDBFactory = guardedLog{Store: store, host: h, steps: stepTrimmer{}}
	}
	host, err := NewNodeHost(hc, store, log)
	if err != nil {
		return err
	}
	h.host = host
	h.running.Store(true)
	close(h.started)
	return nil
}

// NewNodeHost starts an instance of Dragonboat, and turns its panics into errors of package bourse. store may be nil, as for Start.
func NewNodeHost(hc config.NodeHostConfig, store *raftlog.Store, log *slog.Logger) (_ *dragonboat.NodeHost, err error) {
	if store != nil {
		hc.Expert.LogDBFactory = cmp.Or[config.LogDBFactory](hc.Expert.LogDBFactory, store)
		if hc.Expert.FS == nil { // the Pebble store accepts only the default file system
			hc.Expert.FS = datadir.DragonboatFS
		}
	}
	BridgeLogger(log)
	defer func() {
		if p := recover(); p != nil {
			err = datadir.StartError(fmt.Errorf("raft library: %v", p))
		}
	}()
	host, err := dragonboat.NewNodeHost(hc)
	if err != nil {
		return nil, datadir.StartError(err)
	}
	if host == nil { // Dragonboat recovers from some of its own panics, and then returns neither a host nor an error
		return nil, datadir.StartError(errors.New("raft library: the host did not start"))
	}
	return host, nil
}

// Running reports whether Dragonboat has started.
func (h *Host) Running() bool { return h.running.Load() }

// Started returns a channel that is closed when Dragonboat has started.
func (h *Host) Started() <-chan struct{} { return h.started }

// NodeHost returns Dragonboat's host. The caller must know that Dragonboat has started.
func (h *Host) NodeHost() *dragonboat.NodeHost { return h.host }

// StartReplica starts the replica of a group, and returns when that is ready or stopped.
//
// Dragonboat holds a mutex while it stores the replica's first record, which may wait for the end of a shortage. Other starts therefore
// wait for that part on a channel, because virtual time stands still while a goroutine waits for a mutex.
func (h *Host) StartReplica(members map[uint64]string, join bool, machine sm.IConcurrentStateMachine, settings config.Config) error {
	h.starting.Lock()
	unlock := sync.OnceFunc(h.starting.Unlock)
	defer unlock()
	return h.host.StartConcurrentReplica(members, join, func(uint64, uint64) sm.IConcurrentStateMachine {
		unlock()
		return machine
	}, settings)
}

// LogStore returns the log store, or nil if the directory has a Pebble store. The caller must know that Dragonboat has started.
func (h *Host) LogStore() *raftlog.Store { return h.store }

// ReadIndex waits until this node's replica of a group has applied all that is committed now. ctx must have a deadline.
func (h *Host) ReadIndex(ctx context.Context, groupID uint64) error {
	if !h.Running() {
		return dragonboat.ErrShardNotReady
	}
	_, err := h.host.SyncRead(ctx, groupID, nil)
	return err
}

// Propose passes an entry to Dragonboat, which copies it, and does not wait for the result.
func (h *Host) Propose(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
	if !h.Running() || s == nil {
		return nil, dragonboat.ErrShardNotReady
	}
	return h.host.Propose(s, entry, timeout)
}

// NoOPSession returns the session for proposals that do not use Dragonboat's deduplication. Dragonboat must have started.
func (h *Host) NoOPSession(groupID uint64) *client.Session { return h.host.GetNoOPSession(groupID) }

// RequestSnapshot asks for a snapshot of a group, and does not wait for it. Dragonboat must have started.
func (h *Host) RequestSnapshot(groupID uint64, option dragonboat.SnapshotOption) error {
	_, err := h.host.RequestSnapshot(groupID, option, time.Minute)
	return err
}

// TakeSnapshot takes a snapshot of a group, and returns its index. ctx must have a deadline, and Dragonboat must have started.
func (h *Host) TakeSnapshot(ctx context.Context, groupID uint64, option dragonboat.SnapshotOption) (uint64, error) {
	return h.host.SyncRequestSnapshot(ctx, groupID, option)
}

// LeaderOf is NodeHost.GetLeaderID with the NodeID of the leader.
func (h *Host) LeaderOf(groupID uint64) (leader, term uint64, known bool, err error) {
	if !h.Running() {
		return 0, 0, false, nil
	}
	leader, term, known, err = h.host.GetLeaderID(groupID)
	return h.cluster.NodeOf(leader), term, known, err
}

// TransferTo is NodeHost.RequestLeaderTransfer with a NodeID.
func (h *Host) TransferTo(groupID, node uint64) error {
	if !h.Running() {
		return dragonboat.ErrShardNotReady
	}
	if node == h.self {
		return h.host.RequestLeaderTransfer(groupID, h.cluster.ReplicaID(groupID))
	}
	if info := h.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			for id := range s.Replicas {
				if s.ShardID == groupID && h.cluster.NodeOf(id) == node {
					return h.host.RequestLeaderTransfer(groupID, id)
				}
			}
		}
	}
	return h.host.RequestLeaderTransfer(groupID, node)
}

// Close stops Dragonboat, if it has started, and thereby closes the log store. It is called once, when the logs of the groups are closed.
func (h *Host) Close() (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("replicate: close: %w: %v", bourse.ErrStorage, p)
		}
	}()
	if h.Running() {
		h.silence()
		h.host.Close()
	}
	return nil
}

// silence stops the replicas and the transport, as Dragonboat is about to. Then it releases a step worker whose write has failed.
func (h *Host) silence() {
	if info := h.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			_ = h.host.StopShard(s.ShardID) // it may have stopped by itself
		}
	}
	if h.wire != nil {
		_ = h.wire.Close() // it cannot fail
	}
	close(h.silenced)
}
