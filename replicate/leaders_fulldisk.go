package replicate

import (
	"slices"
	"time"
)

// holdOff keeps the node from taking groups in the next round. It is called for as long as the node's disk is nearly full.
func (b *balancer) holdOff() { b.pause.Store(max(b.pause.Load(), 2)) }

// relieve moves leaders away from full disks, and makes each log look at its compaction. roomy is when this node last had space, or when
// a majority last had none. Only one goroutine may call it.
func (b *balancer) relieve(state *spaceState, roomy, now time.Time) {
	for _, l := range b.env.Groups.openLogs() {
		b.moveLeader(l, state, roomy, now)
		l.poke()
	}
}

// moveLeader takes a group from a full leader, where the broker could not run schedules. A degraded leader cannot store the notes of such a
// handover, and earlier releases take nothing. Then the leader asks Dragonboat itself.
func (b *balancer) moveLeader(l *shardLog, state *spaceState, roomy, now time.Time) {
	self, groupID, attempt := b.env.NodeID, l.id(), b.env.Timing.attempt()
	leader, term := l.ledBy()
	gives := leader == self && (state.dropping || now.Sub(roomy) > 4*attempt)
	if !gives && (state.publishes != nil || !state.peers[leader].Full) || now.Sub(b.moved[groupID]) < 2*attempt {
		return
	}
	var able []uint64
	for node, r := range state.peers {
		if !r.Degraded && b.env.Cluster.votesIn(groupID, node) && (state.dropping || r.Headroom >= state.segment) {
			able = append(able, node)
		}
	}
	if !gives && state.Headroom >= state.segment && l.mayLead(false) {
		able = append(able, self)
	}
	if len(able) == 0 {
		return
	}
	slices.Sort(able)
	if gives {
		b.turn++
		b.moved[groupID] = now
		_ = l.transferTo(able[b.turn%len(able)]) // it is repeated
	} else if able[groupID%uint64(len(able))] == self && l.lag() <= mostLag {
		b.moved[groupID] = now
		l.wantLead(term)
	}
}
