package diskspace

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/storage"
)

// This file decides which proposals a node accepts when disk space is short. The rules are those of a single process. Proposals that add
// data are refused at Config.MinFreeDisk, those that move a message are accepted for longer, and all others are always accepted.
//
// All nodes propose, and between two reports none knows what the others do. So each may have only its share of the headroom on its way
// into the logs. A proposal beyond that waits for the next measurement.

func headroomOf(r peers.SpaceReport) int64 { return r.Headroom }

// quorumOf returns the number of bytes that a majority of a group's voters has at least. The function of selects the measure, such as the
// headroom. If fewer than a majority are up, the result is the minimum among those that are.
func (s *Monitor) quorumOf(state *State, groupID uint64, of func(peers.SpaceReport) int64) int64 {
	var all []int64
	add := func(r peers.SpaceReport) {
		if r.Degraded {
			all = append(all, 0)
		} else {
			all = append(all, of(r))
		}
	}
	voters := s.env.Cluster.VotersIn(groupID)
	for node := range voters {
		if r, up := state.Peers[node]; up {
			add(r)
		}
	}
	if _, votes := voters[s.env.NodeID]; votes || all == nil {
		add(state.SpaceReport)
	}
	slices.Sort(all)
	return all[max(len(all)-len(voters)/2-1, 0)]
}

// refusals has the errors for publishes and for moves. Each is nil while such proposals are accepted.
type refusals struct{ publishes, moves error }

// ampleBytes is the space above which a node cannot limit any group, so the groups of a placed cluster need not be checked one by one.
const ampleBytes = 1 << 30

// limitProposals adds the refusals to a state, makes it the current state, and sets the limits. done is how many bytes of this node's
// proposals the measurement already includes.
func (s *Monitor) limitProposals(state *State, done int64, low *storage.LowDiskError) {
	lacking := func(groupID uint64, of func(peers.SpaceReport) int64) error {
		var full []uint64
		for _, node := range s.env.Cluster.Others() {
			if r, up := state.Peers[node]; up && (r.Degraded || of(r) <= 0) && (groupID == 1 || s.env.Cluster.VotesIn(groupID, node)) {
				full = append(full, node)
			}
		}
		return fmt.Errorf("%w: nodes %s have no space, and the other members that are up are no majority",
			bourse.ErrDiskFull, s.env.Cluster.Names().List(full))
	}
	limit := func(of func(peers.SpaceReport) int64, reason func(*refusals) *error) (int64, error) {
		own, all := of(state.SpaceReport), int64(Unlimited)
		switch {
		case own <= 0 || state.Degraded:
			return 0, fmt.Errorf("%w: node %s: %w", bourse.ErrDiskFull, s.env.Cluster.Name(s.env.NodeID), low)
		case !s.env.Cluster.Placed():
			all = s.quorumOf(state, 1, of)
			if all <= 0 {
				return 0, lacking(1, of)
			}
		default:
			all = s.minQuorum(state, of, func(groupID uint64) {
				group := state.groups[groupID]
				*reason(&group) = lacking(groupID, of)
				state.groups[groupID] = group
			})
		}
		return done + min(own, all)/int64(len(s.env.Cluster.Members())) + 1, nil
	}
	var publishes, moves int64
	state.groups = map[uint64]refusals{}
	publishes, state.PublishErr = limit(headroomOf, func(r *refusals) *error { return &r.publishes })
	moves, state.moveErr = limit(func(r peers.SpaceReport) int64 { return max(r.Headroom, r.Room-s.reserve()*3/2) },
		func(r *refusals) *error { return &r.moves })
	s.state.Store(state)
	s.publishLimit.Store(publishes)
	s.moveLimit.Store(moves)
}

// minQuorum returns a lower bound of quorumOf for the groups of a placed cluster that have space. It calls full for each other group.
func (s *Monitor) minQuorum(state *State, of func(peers.SpaceReport) int64, full func(groupID uint64)) int64 {
	least := int64(Unlimited)
	for _, r := range state.Peers {
		least = min(least, of(r))
		if r.Degraded {
			least = 0
		}
	}
	if least >= ampleBytes {
		return least
	}
	least = Unlimited
	check := func(groupID uint64) {
		if room := s.quorumOf(state, groupID, of); room > 0 {
			least = min(least, room)
		} else {
			full(groupID)
		}
	}
	check(1)
	for _, g := range s.env.Cluster.Layout().All() {
		check(g.ID)
	}
	return least
}

// AddsData reports whether a proposal makes the stored data grow.
func AddsData(p logapi.Proposal) bool {
	f, ok := p.(storage.Freer)
	return p.Durable() && (!ok || !f.Frees())
}

// Admit decides whether a proposal may enter the log of a group now. It returns the error for a proposal that is refused. wait says that
// this node has used up its share, so the caller should call AwaitShare and ask again. If blocked is not nil, it is the error for all
// proposals that add data to the group. After a success the caller must call Spend.
//
// Admit is called for every proposal, and takes no lock.
func (s *Monitor) Admit(groupID uint64, p logapi.Proposal, blocked error) (wait bool, _ error) {
	state := s.State()
	group := state.groups[groupID]
	if blocked != nil {
		group = refusals{blocked, blocked}
	}
	if s.spent.Load() < s.publishLimit.Load() && group.publishes == nil || !AddsData(p) {
		return false, nil
	}
	refusal := cmp.Or(state.PublishErr, group.publishes)
	if m, ok := p.(storage.Mover); ok && m.Moves() {
		refusal = cmp.Or(state.moveErr, group.moves)
		if s.spent.Load() < s.moveLimit.Load() && group.moves == nil {
			return false, nil
		}
	}
	return refusal == nil, refusal
}

// Spend counts bytes that this node is about to propose.
func (s *Monitor) Spend(bytes int) { s.spent.Add(int64(bytes)) }

// Overspent reports whether this node has used up its share even for the proposals that only move messages.
func (s *Monitor) Overspent() bool { return s.spent.Load() >= s.moveLimit.Load() }

// AwaitShare waits until there may be a new share of the headroom. It fails when ctx ends or late fires. Each of the two may be nil.
func (s *Monitor) AwaitShare(ctx context.Context, late <-chan time.Time) error {
	var done <-chan struct{}
	if ctx != nil {
		done = ctx.Done()
	}
	select {
	case <-s.nextMeasurement():
		return nil
	case <-done:
		return ctx.Err()
	case <-late:
		return fmt.Errorf("%w: earlier proposals of node %s take the space that is left",
			bourse.ErrDiskFull, s.env.Cluster.Name(s.env.NodeID))
	case <-s.env.Stopper.Done():
		return bourse.ErrClosed
	}
}
