package replicate

import (
	"context"
	"sync"
	"sync/atomic"
)

// remoteSet has the connection state of each other member.
type remoteSet struct {
	remotes atomic.Pointer[map[uint64]*remote] // the map is never modified

	mu      sync.Mutex // held while the members change, and guards linking; taken before the lock of the gate
	linking bool       // the transport is open, so each remote needs its goroutines
}

// remotes returns the connection state of each other member. The caller must not change the map.
func (t *transport) remotes() map[uint64]*remote {
	if all := t.current.remotes.Load(); all != nil {
		return *all
	}
	return nil
}

// changeMembers calls change, unless the transport is closed, and keeps Close waiting meanwhile. If change stores a new table in the
// cluster map, it must then call relink. The transport connects to the new members, and ends its connections with the former ones.
func (t *transport) changeMembers(change func(relink func())) {
	t.current.mu.Lock()
	defer t.current.mu.Unlock()
	if t.over.Err() != nil {
		return
	}
	var added, former []*remote
	change(func() { added, former = t.relink() })
	for _, r := range former {
		r.end()
		r.mu.Lock()
		r.cutLocked(nil, everyTie)
		r.mu.Unlock()
		t.env.Peers.forget(r.node)
	}
	if t.current.linking {
		t.link(added)
	}
}

// relink makes the remotes those of the current members. It returns the new remotes and the former ones.
func (t *transport) relink() (added, former []*remote) {
	before, now := t.remotes(), map[uint64]*remote{}
	for _, id := range t.env.Cluster.peerIDs() {
		now[id] = before[id]
		if now[id] == nil {
			r := &remote{node: id, poked: make(chan struct{}, 1), ties: map[*tie]struct{}{}}
			r.over, r.end = context.WithCancel(t.over)
			address := t.env.Cluster.members()[id]
			t.env.Peers.update(id, func(v *peerView) { v.address = address })
			now[id] = r
			added = append(added, r)
		}
	}
	t.current.remotes.Store(&now)
	for id, r := range before {
		if now[id] == nil {
			former = append(former, r)
		}
	}
	return added, former
}

// link starts to ping members, until they are removed or the transport closes.
func (t *transport) link(all []*remote) {
	for _, r := range all {
		t.serving.Go(func() { t.keepContact(r) }) // Close waits for it
		t.serving.Go(func() { t.search(r) })      // likewise
	}
}
