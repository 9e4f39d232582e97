package transport

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

// remoteSet has the connection state of each other member.
type remoteSet struct {
	remotes atomic.Pointer[map[uint64]*remote] // the map is never modified

	mu      sync.Mutex // held while the members change, and guards pinging; taken before the lock of the gate
	pinging bool       // the transport is open, so each remote needs its goroutines
}

// remotes returns the connection state of each other member. The caller must not change the map.
func (t *Transport) remotes() map[uint64]*remote {
	if all := t.members.remotes.Load(); all != nil {
		return *all
	}
	return nil
}

// ChangeMembers calls change, unless the transport is closed. Close waits until change has returned. If change stores a new table in the
// cluster map, it must then call relink. The transport then connects to the new members, and closes its connections with the former ones.
func (t *Transport) ChangeMembers(change func(relink func())) {
	t.members.mu.Lock()
	defer t.members.mu.Unlock()
	if t.ctx.Err() != nil {
		return
	}
	var added, former []*remote
	change(func() { added, former = t.relink() })
	for _, r := range former {
		r.cancel()
		r.mu.Lock()
		r.disconnectLocked(nil, everyScope)
		r.mu.Unlock()
		t.env.Peers.Forget(r.node)
	}
	if t.members.pinging {
		t.startPings(added)
	}
}

// relink creates a remote for each new member, and drops those of former members. It returns both lists.
func (t *Transport) relink() (added, former []*remote) {
	before, now := t.remotes(), map[uint64]*remote{}
	for _, id := range t.env.Cluster.PeerIDs() {
		now[id] = before[id]
		if now[id] == nil {
			r := &remote{node: id, poked: make(chan struct{}, 1), scopes: map[*scope]struct{}{}}
			r.doubt.raised = make(chan struct{}, 1)
			r.forwards.filled = make(chan struct{}, 1)
			r.ctx, r.cancel = context.WithCancel(t.ctx)
			address := t.env.Cluster.Members()[id]
			t.env.Peers.Update(id, func(v *peers.View) { v.Address = address })
			now[id] = r
			added = append(added, r)
		}
	}
	t.members.remotes.Store(&now)
	for id, r := range before {
		if now[id] == nil {
			former = append(former, r)
		}
	}
	return added, former
}

// startPings starts the goroutines for members, which run until they are removed or the transport closes.
func (t *Transport) startPings(all []*remote) {
	for _, r := range all {
		t.serving.Go(func() { t.pingLoop(r) })    // Close waits for it
		t.serving.Go(func() { t.search(r) })      // likewise
		t.serving.Go(func() { t.forwardLoop(r) }) // likewise
		t.serving.Go((&router{t: t, to: r}).run)  // likewise
	}
}

// name returns the text by which a message refers to a node.
func (t *Transport) name(node uint64) string { return t.env.Cluster.Name(node) }
