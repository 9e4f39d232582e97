package leaders

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/group"
)

// HoldOff keeps the node from taking groups in the next round. It is called for as long as the node's disk is nearly full.
func (b *Balancer) HoldOff() { b.pause.Store(max(b.pause.Load(), 2)) }

// Relieve moves leaders away from full disks, and makes each log look at its compaction. roomy is when this node last had space, or when
// a majority last had none. Only one goroutine may call it.
func (b *Balancer) Relieve(state *diskspace.State, roomy, now time.Time) {
	for _, l := range b.env.Groups.AllHosted() {
		b.moveLeader(l, state, roomy, now)
		l.Poke()
	}
}

// moveLeader takes a group from a full leader, where the broker could not run schedules. A degraded leader cannot store the notes of such a
// handover, and earlier releases take nothing. Then the leader asks Dragonboat itself.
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
		_ = l.TransferTo(able[b.turn%len(able)]) // it is repeated
	} else if able[groupID%uint64(len(able))] == self && l.Lag() <= group.MaxLag {
		b.moved[groupID] = now
		l.WantLead(term)
	}
}
