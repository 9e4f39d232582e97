package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/storage"
)

// Which proposals a node accepts when disk space is short. The rules are those of a single process: what adds data is refused at
// Config.MinFreeDisk, what moves a message goes on for longer, and all else is always accepted.
//
// All nodes propose, and between two reports none knows what the others do. So each may have only its share of the headroom on its way
// into the logs. A proposal beyond that waits for the next measurement.

func headroomOf(r spaceReport) int64 { return r.Headroom }

// quorumOf returns how many bytes a majority of a group's voters has, by the measure of. While fewer are up, that is the least that these
// have.
func (n *Node) quorumOf(state *spaceState, shard uint64, of func(spaceReport) int64) int64 {
	var all []int64
	add := func(r spaceReport) {
		if r.Degraded {
			all = append(all, 0)
		} else {
			all = append(all, of(r))
		}
	}
	voters := n.votersIn(shard)
	for node := range voters {
		if r, up := state.peers[node]; up {
			add(r)
		}
	}
	if _, votes := voters[n.cfg.NodeID]; votes || all == nil {
		add(state.spaceReport)
	}
	slices.Sort(all)
	return all[max(len(all)-len(voters)/2-1, 0)]
}

// refusals say why proposals are refused; nil: they are not.
type refusals struct{ publishes, moves error }

// ample is the headroom from which on it is not worth finding out which groups of a placed cluster depend on a node.
const ample = 1 << 30

// limitProposals completes a state and makes it the current one. done is how many bytes of this node's proposals the state accounts for.
func (n *Node) limitProposals(state *spaceState, done int64, low *storage.LowDiskError) {
	s := &n.space
	lacking := func(shard uint64, of func(spaceReport) int64) error {
		var full []uint64
		for _, node := range n.others() {
			if r, up := state.peers[node]; up && (r.Degraded || of(r) <= 0) && (shard == 1 || n.votesIn(shard, node)) {
				full = append(full, node)
			}
		}
		return fmt.Errorf("%w: nodes %v have no space, and the other members that are up are no majority", bourse.ErrDiskFull, full)
	}
	limit := func(of func(spaceReport) int64, reason func(*refusals) *error) (int64, error) {
		own, all := of(state.spaceReport), int64(plenty)
		switch {
		case own <= 0 || state.Degraded:
			return 0, fmt.Errorf("%w: node %d: %w", bourse.ErrDiskFull, n.cfg.NodeID, low)
		case !n.placed():
			all = n.quorumOf(state, 1, of)
			if all <= 0 {
				return 0, lacking(1, of)
			}
		default:
			all = n.leastQuorum(state, of, func(shard uint64) {
				group := state.groups[shard]
				*reason(&group) = lacking(shard, of)
				state.groups[shard] = group
			})
		}
		return done + min(own, all)/int64(len(n.members())) + 1, nil
	}
	var publishes, moves int64
	state.groups = map[uint64]refusals{}
	publishes, state.publishes = limit(headroomOf, func(r *refusals) *error { return &r.publishes })
	moves, state.moves = limit(func(r spaceReport) int64 { return max(r.Headroom, r.Room-s.reserve()*3/2) },
		func(r *refusals) *error { return &r.moves })
	s.state.Store(state)
	s.publishLimit.Store(publishes)
	s.moveLimit.Store(moves)
}

// leastQuorum returns at most the least quorumOf among the groups of a placed cluster that have space, and calls full for the others.
func (n *Node) leastQuorum(state *spaceState, of func(spaceReport) int64, full func(shard uint64)) int64 {
	least := int64(plenty)
	for _, r := range state.peers {
		least = min(least, of(r))
		if r.Degraded {
			least = 0
		}
	}
	if least >= ample {
		return least
	}
	least = plenty
	visit := func(shard uint64) {
		if room := n.quorumOf(state, shard, of); room > 0 {
			least = min(least, room)
		} else {
			full(shard)
		}
	}
	visit(1)
	for _, g := range n.placing.layout.Load().All() {
		visit(g.ID)
	}
	return least
}

// admitStorableLocked is admitLocked with regard to disk space. The caller adds the size of p to space.spent.
func (l *shardLog) admitStorableLocked(p bourse.Proposal) error {
	var late <-chan time.Time
	for s := &l.node.space; ; {
		if err := l.admitLocked(p); err != nil {
			return err
		}
		state := s.now()
		group := state.groups[l.shard]
		if l.stalled != nil && errors.Is(l.stalled, errStopped) {
			group = refusals{l.stalled, l.stalled}
		}
		if s.spent.Load() < s.publishLimit.Load() && group.publishes == nil || s.segment == 0 {
			return nil
		}
		if !addsData(p) {
			return nil
		}
		refusal := cmp.Or(state.publishes, group.publishes)
		if m, ok := p.(storage.Mover); ok && m.Moves() {
			refusal = cmp.Or(state.moves, group.moves)
			if s.spent.Load() < s.moveLimit.Load() && group.moves == nil {
				return nil
			}
		}
		if refusal != nil {
			return refusal
		}
		l.mu.Unlock()
		ctx := patienceOf(p)
		if ctx == nil && late == nil { // without a majority the wait could last for ever
			late = time.After(l.node.patience())
		}
		err := l.node.awaitShare(ctx, late)
		l.mu.Lock()
		if err != nil {
			return err
		}
	}
}

func addsData(p bourse.Proposal) bool {
	f, ok := p.(storage.Freer)
	return p.Durable() && (!ok || !f.Frees())
}

// awaitShare waits until there may be a new share of the headroom. ctx may be nil.
func (n *Node) awaitShare(ctx context.Context, late <-chan time.Time) error {
	var done <-chan struct{}
	if ctx != nil {
		done = ctx.Done()
	}
	select {
	case <-n.space.nextMeasurement():
		return nil
	case <-done:
		return ctx.Err()
	case <-late:
		return fmt.Errorf("%w: earlier proposals of node %d take the space that is left", bourse.ErrDiskFull, n.cfg.NodeID)
	case <-n.stop:
		return bourse.ErrClosed
	}
}

// affordableLocked returns the batches in flight that may be sent again now. An attempt behind a lost batch takes disk space as well as its
// repeat does, so on a bad network repeats could fill what is left for the acks. The first batch always goes, and the others follow it.
func (l *shardLog) affordableLocked() []*batch {
	const (
		cheap      = 256 << 10 // bytes that may always be sent again
		mostCopies = 3         // older attempts are lost
	)
	s, bytes := &l.node.space, 0
	for i, b := range l.flight {
		bytes += len(b.payload)
		if i > 0 && bytes > cheap && s.segment > 0 && s.spent.Load() >= s.moveLimit.Load() {
			for _, later := range l.flight[i:] {
				later.result = nil // so that it is sent when it is the first
			}
			return l.flight[:i]
		}
		b.copies = min(b.copies+1, mostCopies)
		s.spent.Add(int64(len(b.payload)))
	}
	return l.flight
}
