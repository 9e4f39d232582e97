package replicate

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
)

// handover is one replica's part in the handovers of its group. Only the goroutine of the group's log uses it, except for want,
// nameSuccessor and yieldTo, which anyone may call.
type handover struct {
	self   uint64
	timing timings
	log    handoverLog

	// Requests of other goroutines, which step takes.
	wanted  atomic.Uint64 // the term whose leader this node wants to succeed; 0 if none
	named   atomic.Uint64 // the node that should lead when this one leaves; 0 means any
	heir    atomic.Uint64 // the node that should lead because this one is to be removed; 0 if none
	call    note          // the last one
	until   time.Time     // batches are held back before; zero: no call is open
	answers []note        // to the call, in the order of the log
	replied bool          // this node has sent its answer
	asked   bool          // it has asked the library
	index   uint64        // the last entry that was seen applied,
	still   time.Time     // and since when it is the last

	own      note      // the last call of this node
	ownUntil time.Time // when that has failed
	repeatAt time.Time // when to send it again, unless it was applied

	offers  int       // calls that this node has made since it is leaving
	offerAt time.Time // no further one before

	urges     int       // requests that a closing leader has made without a call
	urgeSince time.Time // when it made the first
}

// handoverLog is what a handover needs from the log of its group.
type handoverLog interface {
	// say proposes a note, and reports whether Dragonboat has taken it.
	say(n note) bool

	// transferTo asks Dragonboat to make a node the leader.
	transferTo(node uint64) error

	// appliedIndex returns the last entry that the replica has applied, and lag how many it has stored beyond that.
	appliedIndex() uint64
	lag() uint64

	// mayLead reports whether this node may become the leader. named says that the leader has asked for this very node.
	mayLead(named bool) bool

	// replicas counts the nodes that apply the log, and otherVoters returns those that vote, without this node.
	replicas() int
	otherVoters() []uint64
}

// logStatus is the state of a log at one moment.
type logStatus struct {
	term      uint64 // the latest that the replica knows
	hasLeader bool   // it knows who leads
	leads     bool   // this node leads
	begun     bool   // the stream of this node has begun, so all members understand notes
	leaving   bool   // the node is giving up all its leaderships
	closing   bool   // the log is being closed
}

// newHandover returns the state of the node self for one group.
func newHandover(self uint64, t timings, log handoverLog) *handover {
	return &handover{self: self, timing: t, log: log}
}

// want makes this node try to succeed the leader of a term, at the next step.
func (h *handover) want(term uint64) { h.wanted.Store(term) }

// nameSuccessor says which node should lead when this one leaves. 0 means any.
func (h *handover) nameSuccessor(node uint64) { h.named.Store(node) }

// yieldTo makes this node, if it leads, offer the group to another at the next step.
func (h *handover) yieldTo(node uint64) { h.heir.Store(node) }

const (
	stillRTT      = 2 // so long a log must stand still if not all nodes answer
	closingOffers = 2 // so many calls may keep Close waiting
)

// step does this node's work in handovers, given the notes that its replica has applied since the last call. It reports whether the log
// must hold its batches back.
func (h *handover) step(s logStatus, notes []note, now time.Time) (held bool) {
	if s.hasLeader && s.term != h.call.term || !now.Before(h.until) {
		h.until = time.Time{}
	}
	for _, n := range notes {
		h.hear(s, n, now)
	}
	switch wanted, heir := h.wanted.Swap(0), h.heir.Swap(0); {
	case !s.begun || !s.hasLeader || !h.until.IsZero():
	case s.leads && s.leaving:
		h.offer(s, now)
	case s.leads && heir != 0:
		h.callFor(s, noteOffers, heir, now)
	case !s.leads && !s.leaving && wanted == s.term:
		h.callFor(s, noteWants, h.self, now)
	}
	if h.calling(s, now) && h.until.IsZero() && !now.Before(h.repeatAt) {
		h.repeatAt = now.Add(stillRTT * h.timing.RTT)
		h.log.say(h.own)
	}
	if h.until.IsZero() {
		return false
	}
	if !h.replied {
		answer := note{verb: noteWilling, term: h.call.term, call: h.call.call, node: h.self}
		if s.leads || s.leaving || s.closing || !h.log.mayLead(h.call.node == answer.node) {
			answer.verb = noteUnwilling
		}
		h.replied = h.log.say(answer)
	}
	h.succeed(s, now)
	return true
}

func (h *handover) callFor(s logStatus, verb byte, successor uint64, now time.Time) {
	h.own = note{verb: verb, term: s.term, call: newStreamID(), node: successor}
	h.ownUntil = now.Add(h.timing.attempt())
	h.repeatAt = now
}

// calling reports whether a call of this node is still to be applied.
func (h *handover) calling(s logStatus, now time.Time) bool {
	return now.Before(h.ownUntil) && h.own.term == s.term && h.own != h.call
}

// offer calls for a successor, and again while none comes. Each call holds the group up, so the pauses grow.
func (h *handover) offer(s logStatus, now time.Time) {
	hopeless := h.offers >= closingOffers || h.offers > 0 && h.successor() == 0
	if now.Before(h.offerAt) || s.closing && hopeless || len(h.log.otherVoters()) == 0 {
		return
	}
	h.callFor(s, noteOffers, h.named.Swap(0), now)
	h.offerAt = now.Add(h.timing.attempt() << min(h.offers, 4))
	h.offers++
}

// hear follows a note. Of two calls at a time the first counts.
func (h *handover) hear(s logStatus, n note, now time.Time) {
	switch n.verb {
	case noteWants, noteOffers:
		if n.term == s.term && n != h.call && h.until.IsZero() {
			h.until = now.Add(h.timing.election())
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
		if h.refused() {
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
func (h *handover) refused() bool {
	return len(h.answers) >= h.log.replicas() && h.successor() == 0
}

// succeed asks the library for the lead, if this node is the successor and the log is at rest.
func (h *handover) succeed(s logStatus, now time.Time) {
	if h.asked || h.successor() != h.self || h.call.term != s.term {
		return
	}
	if index := h.log.appliedIndex(); index != h.index {
		h.index = index
		h.still = now
	}
	switch {
	case len(h.answers) < h.log.replicas() && now.Sub(h.still) < stillRTT*h.timing.RTT, h.log.lag() > 0:
	case h.call.verb == noteWants && !now.Before(h.ownUntil):
	default:
		h.asked = h.log.transferTo(h.self) == nil
	}
}

// handsOver reports whether a log that is closing has to wait for another node to take over.
func (h *handover) handsOver(s logStatus, now time.Time) bool {
	switch {
	case h.offers > 0 && h.call == h.own && h.refused():
		return false // all nodes are leaving
	case h.offers > 0 && (now.Before(h.ownUntil) || !h.until.IsZero()):
		return s.leads || !s.hasLeader // the successor may need the vote of this node
	}
	return s.leads && h.urge(now)
}

// urge asks the library to make the other members lead in turn, and reports whether to continue waiting. It is for members that answer no
// calls. It repeats the request, since the library may ignore it and a member may be down. Without a handover the others have to wait for
// an election.
func (h *handover) urge(now time.Time) bool {
	others := h.log.otherVoters()
	if len(others) == 0 {
		return false
	}
	every := 6 * h.timing.RTT
	if h.urges == 0 {
		h.urgeSince = now
	}
	if elapsed := now.Sub(h.urgeSince); elapsed > 2*h.timing.election() {
		return false
	} else if elapsed >= time.Duration(h.urges)*every {
		if err := h.log.transferTo(others[h.urges%len(others)]); errors.Is(err, dragonboat.ErrClosed) {
			return false
		}
		h.urges++
	}
	return true
}
