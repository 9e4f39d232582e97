package leaders

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/group"
)

// HoldOff keeps the node from taking groups in the next round. It is called for as long as the node's disk is nearly full.
func (b *Balancer) HoldOff() { b.pause.Store(max(b.pause.Load(), 2)) }

// Relieve moves leaders away from full disks, and makes each log check whether to compact. roomy is the last time at which this node had
// space, or a majority had none. Only one goroutine may call it.
func (b *Balancer) Relieve(state *diskspace.State, roomy, now time.Time) {
	for _, l := range b.env.Groups.AllHosted() {
		b.moveLeader(l, state, roomy, now)
		l.Poke()
	}
}

// moveLeader moves the leadership of a group away from a full disk, where the broker could not run schedules. Usually a node with space
// asks for the group. But a degraded leader cannot store the notes of such a handover. It then asks Dragonboat for a transfer itself.
func (b *Balancer) moveLeader(l *group.Log, state *diskspace.State, roomy, now time.Time) {
	self, groupID, attempt := b.env.NodeID, l.ID(), b.env.Timing.Transfer()
	leader, term := l.LedBy()
	gives := leader == self && (state.Dropping || now.Sub(roomy) > 4*attempt)
	if !gives && (state.PublishErr != nil || !state.Peers[leader].Full) || now.Sub(b.moved[groupID]) < 2*attempt {
		return
	}
	var able []uint64
	for node, r := range state.Peers {
		if !r.Degraded && b.env.Cluster.VotesIn(groupID, node) && (state.Dropping || r.Headroom >= state.SegmentBytes) {
			able = append(able, node)
		}
	}
	if !gives && state.Headroom >= state.SegmentBytes && l.MayLead(false) {
		able = append(able, self)
	}
	if len(able) == 0 {
		return
	}
	slices.Sort(able)
	if gives {
		b.turn++
		b.moved[groupID] = now
		_ = l.TransferTo(able[b.turn%len(able)]) // a failed attempt is repeated in a later call
	} else if able[groupID%uint64(len(able))] == self && l.Lag() <= group.MaxLag {
		b.moved[groupID] = now
		l.WantLead(term)
	}
}
