package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// raftHost is a node's instance of Dragonboat. It exists before Dragonboat starts, which happens only once the data of the node may vote.
// Its methods may be called concurrently, and speak of nodes where Dragonboat speaks of replicas.
type raftHost struct {
	self    uint64
	cluster *clusterMap

	host    *dragonboat.NodeHost // set by start before hosting, as is store
	store   *raftlog.Store
	hosting atomic.Bool
	hosted  chan struct{}
}

// newRaftHost returns the host of the node self. Dragonboat does not run yet.
func newRaftHost(self uint64, cluster *clusterMap) *raftHost {
	return &raftHost{self: self, cluster: cluster, hosted: make(chan struct{})}
}

// start starts Dragonboat on a log store, or on Dragonboat's own Pebble store if store is nil. It may succeed only once. After an error
// the caller closes the store.
func (h *raftHost) start(hc config.NodeHostConfig, store *raftlog.Store, log *slog.Logger) error {
	h.store = store
	host, err := newNodeHost(hc, store, log)
	if err != nil {
		return err
	}
	h.host = host
	h.hosting.Store(true)
	close(h.hosted)
	return nil
}

// newNodeHost starts an instance of Dragonboat, and turns its panics into errors of package bourse. store may be nil, as for start.
func newNodeHost(hc config.NodeHostConfig, store *raftlog.Store, log *slog.Logger) (_ *dragonboat.NodeHost, err error) {
	if store != nil {
		hc.Expert.LogDBFactory = store
		if hc.Expert.FS == nil { // the Pebble store accepts only the default file system
			hc.Expert.FS = libraryFiles
		}
	}
	bridge(log)
	defer func() {
		if p := recover(); p != nil {
			err = started(fmt.Errorf("raft library: %v", p))
		}
	}()
	host, err := dragonboat.NewNodeHost(hc)
	if err != nil {
		return nil, started(err)
	}
	if host == nil { // Dragonboat recovers from some of its own panics, and then returns neither a host nor an error
		return nil, started(errors.New("raft library: the host did not start"))
	}
	return host, nil
}

// running reports whether Dragonboat has started.
func (h *raftHost) running() bool { return h.hosting.Load() }

// started returns a channel that is closed when Dragonboat has started.
func (h *raftHost) started() <-chan struct{} { return h.hosted }

// nodeHost returns Dragonboat's host. The caller must know that Dragonboat has started.
func (h *raftHost) nodeHost() *dragonboat.NodeHost { return h.host }

// logStore returns the log store, or nil if the directory has a Pebble store. The caller must know that Dragonboat has started.
func (h *raftHost) logStore() *raftlog.Store { return h.store }

// readIndex waits until this node's replica of a group has applied all that is committed now. ctx must have a deadline.
func (h *raftHost) readIndex(ctx context.Context, groupID uint64) error {
	if !h.running() {
		return dragonboat.ErrShardNotReady
	}
	_, err := h.host.SyncRead(ctx, groupID, nil)
	return err
}

// propose passes an entry to Dragonboat, which copies it, and does not wait for the result.
func (h *raftHost) propose(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
	if !h.running() || s == nil {
		return nil, dragonboat.ErrShardNotReady
	}
	return h.host.Propose(s, entry, timeout)
}

// leaderOf is NodeHost.GetLeaderID with the NodeID of the leader.
func (h *raftHost) leaderOf(groupID uint64) (leader, term uint64, known bool, err error) {
	if !h.running() {
		return 0, 0, false, nil
	}
	leader, term, known, err = h.host.GetLeaderID(groupID)
	return h.cluster.nodeOf(leader), term, known, err
}

// transferTo is NodeHost.RequestLeaderTransfer with a NodeID.
func (h *raftHost) transferTo(groupID, node uint64) error {
	if !h.running() {
		return dragonboat.ErrShardNotReady
	}
	if node == h.self {
		return h.host.RequestLeaderTransfer(groupID, h.cluster.replicaID(groupID))
	}
	if info := h.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			for id := range s.Replicas {
				if s.ShardID == groupID && h.cluster.nodeOf(id) == node {
					return h.host.RequestLeaderTransfer(groupID, id)
				}
			}
		}
	}
	return h.host.RequestLeaderTransfer(groupID, node)
}

// Close stops Dragonboat, if it has started, and thereby closes the log store.
func (h *raftHost) Close() (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("replicate: close: %w: %v", bourse.ErrStorage, p)
		}
	}()
	if h.running() {
		h.host.Close()
	}
	return nil
}
