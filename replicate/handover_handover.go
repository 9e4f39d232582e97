package replicate

import (
	"errors"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
)

// # Handovers
//
// The Raft library moves a leader on request, but the successor does not stand if it has one committed entry still to apply. Under load it
// mostly has. The leader then drops all proposals for the time of an election, and ignores further requests. So the nodes bring the log
// to rest first, with notes in the log itself:
//
//  1. A call names a successor. It comes from the leader if that is leaving, and else from the successor.
//  2. Each node that applies the call holds its batches back and answers. The answer is behind all that it has sent.
//  3. The successor applies the answers, its own too. So it is alive and does not lag. It asks the library for the lead.
//  4. All nodes go on when they know the new leader, or after the time of an election.
//
// A node that is down, lags or runs an earlier release does not answer. Then the successor waits until the log has stood still for a
// moment. If the leader is leaving and the successor that it named is not willing, the first willing one takes its place.
//
// Notes change no state, and only speed depends on them. One that is lost, late or repeated costs a pause at worst.
type handover struct {
	call    note      // the last one
	until   time.Time // batches are held back before; zero: no call is open
	answers []note    // to the call, in the order of the log
	replied bool      // this node has sent its answer
	asked   bool      // it has asked the library
	index   uint64    // the last entry that was seen applied,
	still   time.Time // and since when it is the last

	own      note      // the last call of this node
	ownUntil time.Time // when that has failed
	repeatAt time.Time // when to send it again, unless it was applied

	offers  int       // calls that this node has made since it is leaving
	offerAt time.Time // no further one before
}

const (
	stillRTT      = 2 // so long a log must stand still if not all nodes answer
	closingOffers = 2 // so many calls may keep Close waiting
)

// HandOver starts to transfer this node's leaderships to other nodes, and returns immediately. From then on the node also gives up any
// leadership that it wins, but still accepts proposals. Broker.Shutdown and Close call it first. Before Share it has no effect: leaders
// then change when their logs are closed.
func (n *Node) HandOver() {
	n.leaveOnce.Do(func() {
		logs := n.openLogs()
		next := successors(n.cfg.NodeID, n.otherVotersIn, n.survey(logs))
		for _, l := range logs {
			l.successor.Store(next[l.shard])
		}
		n.leaving.Store(true)
		for _, l := range logs {
			l.poke()
		}
	})
}

// noted implements observer. What is in the log before the stream of this node has begun is history.
func (l *shardLog) noted(n note) {
	l.mu.Lock()
	if l.begun && !l.guest.on.Load() {
		l.notes = append(l.notes, n)
	}
	l.mu.Unlock()
	l.poke()
}

// move does this node's work in handovers. It reports whether batches are held back.
func (l *shardLog) move(leads bool, now time.Time) (held bool) {
	l.mu.Lock()
	notes, begun, closing := l.notes, l.begun, l.closing
	l.notes = nil
	l.mu.Unlock()
	h, leaving := &l.handover, l.node.leaving.Load()
	if l.hasLeader && l.term != h.call.term || !now.Before(h.until) {
		h.until = time.Time{}
	}
	for _, n := range notes {
		l.hear(n, now)
	}
	switch wanted, heir := l.wanted.Swap(0), l.mover.yieldTo.Swap(0); {
	case !begun || !l.hasLeader || !h.until.IsZero():
	case leads && leaving:
		l.offer(closing, now)
	case leads && heir != 0:
		l.callFor(noteOffers, heir, now)
	case !leads && !leaving && wanted == l.term:
		l.callFor(noteWants, l.node.cfg.NodeID, now)
	}
	if l.calling(now) && h.until.IsZero() && !now.Before(h.repeatAt) {
		h.repeatAt = now.Add(stillRTT * l.node.cfg.RTT)
		l.say(h.own)
	}
	if h.until.IsZero() {
		return false
	}
	if !h.replied {
		answer := note{noteWilling, h.call.term, h.call.call, l.node.cfg.NodeID}
		if leads || leaving || closing || !l.mayLead(h.call.node == answer.node) {
			answer.verb = noteUnwilling
		}
		h.replied = l.say(answer)
	}
	l.succeed(now)
	return true
}

// mayLead reports whether this node votes in the group, and goes on doing so. A leader names a new replica only after its promotion.
func (l *shardLog) mayLead(named bool) bool {
	n := l.node
	if g := n.groupLayout(l.shard); g != nil && g.Move != nil {
		if g.Move.From.Node == n.cfg.NodeID || g.Move.To.Node == n.cfg.NodeID {
			return named && g.Move.To.Node == n.cfg.NodeID
		}
	}
	return n.votesIn(l.shard, n.cfg.NodeID)
}

func (l *shardLog) say(n note) bool {
	_, err := l.node.propose(l.session, n.encode(), l.node.timeout())
	return err == nil
}

func (l *shardLog) callFor(verb byte, successor uint64, now time.Time) {
	h := &l.handover
	h.own = note{verb, l.term, newStreamID(), successor}
	h.ownUntil = now.Add(l.node.attempt())
	h.repeatAt = now
}

// calling reports whether a call of this node is still to be applied.
func (l *shardLog) calling(now time.Time) bool {
	h := &l.handover
	return now.Before(h.ownUntil) && h.own.term == l.term && h.own != h.call
}

// offer calls for a successor, and again while none comes. Each call holds the group up, so the pauses grow.
func (l *shardLog) offer(closing bool, now time.Time) {
	h := &l.handover
	hopeless := h.offers >= closingOffers || h.offers > 0 && h.successor() == 0
	if now.Before(h.offerAt) || closing && hopeless || len(l.node.otherVotersIn(l.shard)) == 0 {
		return
	}
	l.callFor(noteOffers, l.successor.Swap(0), now)
	h.offerAt = now.Add(l.node.attempt() << min(h.offers, 4))
	h.offers++
}

// hear follows a note. Of two calls at a time the first counts.
func (l *shardLog) hear(n note, now time.Time) {
	switch h := &l.handover; n.verb {
	case noteWants, noteOffers:
		if n.term == l.term && n != h.call && h.until.IsZero() {
			h.until = now.Add(l.node.cfg.election())
			h.call = n
			h.still = now
			h.answers = nil
			h.replied = false
			h.asked = false
		}
	case noteWilling, noteUnwilling:
		if n.call == h.call.call && !slices.Contains(h.answers, n) {
			h.answers = append(h.answers, n)
		}
		if l.refused() {
			h.until = time.Time{}
		}
	}
}

// successor returns the node that is to lead, by the answers so far; 0: none.
func (h *handover) successor() (node uint64) {
	for _, a := range h.answers {
		if a.verb == noteWilling && (a.node == h.call.node || node == 0 && h.call.verb == noteOffers) {
			node = a.node
		}
	}
	return node
}

// refused reports whether all nodes have answered the last call, and none is to lead.
func (l *shardLog) refused() bool {
	return len(l.handover.answers) >= l.node.replicasIn(l.shard) && l.handover.successor() == 0
}

// succeed asks the library for the lead, if this node is the successor and the log is at rest.
func (l *shardLog) succeed(now time.Time) {
	h, cfg := &l.handover, &l.node.cfg
	if h.asked || h.successor() != cfg.NodeID || h.call.term != l.term {
		return
	}
	if index := l.replica.index.Load(); index != h.index {
		h.index = index
		h.still = now
	}
	switch {
	case len(h.answers) < l.node.replicasIn(l.shard) && now.Sub(h.still) < stillRTT*cfg.RTT, l.lag() > 0:
	case h.call.verb == noteWants && !now.Before(h.ownUntil):
	default:
		h.asked = l.node.transfer(l.shard, cfg.NodeID) == nil
	}
}

// handsOver reports whether a log that is closing has to wait for another node to take over. leads says whether this one leads.
func (l *shardLog) handsOver(leads bool, now time.Time) bool {
	switch h := &l.handover; {
	case h.offers > 0 && h.call == h.own && l.refused():
		return false // all nodes are leaving
	case h.offers > 0 && (now.Before(h.ownUntil) || !h.until.IsZero()):
		return leads || !l.hasLeader // the successor may need the vote of this node
	}
	return leads && l.urge(now)
}

// urge asks the library to make the other members lead in turn, and reports whether to continue waiting. It is for members that answer no
// calls. It repeats the request, since the library may ignore it and a member may be down. Without a handover the others have to wait for
// an election.
func (l *shardLog) urge(now time.Time) bool {
	others := l.node.otherVotersIn(l.shard)
	if len(others) == 0 {
		return false
	}
	every := 6 * l.node.cfg.RTT
	if l.handovers == 0 {
		l.closeBy = now
	}
	if elapsed := now.Sub(l.closeBy); elapsed > 2*l.node.cfg.election() {
		return false
	} else if elapsed >= time.Duration(l.handovers)*every {
		if err := l.node.transfer(l.shard, others[l.handovers%len(others)]); errors.Is(err, dragonboat.ErrClosed) {
			return false
		}
		l.handovers++
	}
	return true
}

// attempt is how long it takes until a handover has failed, and the library listens to another request.
func (n *Node) attempt() time.Duration { return n.cfg.election() + stillRTT*n.cfg.RTT }
