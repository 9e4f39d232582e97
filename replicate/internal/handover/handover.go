package handover

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Handover is one replica's part in the handovers of its group. Only the goroutine of the group's log uses it, except for Want,
// NameSuccessor and YieldTo, which anyone may call.
type Handover struct {
	self   uint64
	timing timing.Timeouts
	log    Log

	// Other goroutines store their requests here, and Step takes them.
	wanted  atomic.Uint64 // the term whose leader this node wants to succeed; 0 if none
	named   atomic.Uint64 // the node that should lead when this one leaves; 0 means any
	yieldTo atomic.Uint64 // the node that should lead because this one is to be removed; 0 if none

	// These fields describe the last call that this replica has applied.
	call       raftentry.Note
	calledAt   time.Time        // when this replica has applied it
	served     bool             // the leader has sent NoteServing
	until      time.Time        // batches are held back until then; zero if no call is open
	answers    []raftentry.Note // the answers so far, in the order of the log
	replied    bool             // this node has sent its answer
	asked      bool             // this node has asked Dragonboat for the leadership
	index      uint64           // the applied index at the last step
	indexSince time.Time        // when that index last changed

	own      raftentry.Note // the last call of this node
	ownUntil time.Time      // when that call times out
	repeatAt time.Time      // when to send it again, unless it was applied

	offers  int       // calls that this node has made since it is leaving
	offerAt time.Time // the earliest time for the next of these calls

	forced      int       // transfers that a closing leader has requested without a call
	forcedSince time.Time // when it made the first
}

// Log is what a handover needs from the log of its group.
type Log interface {
	// ProposeNote proposes a note, and reports whether Dragonboat has taken it.
	ProposeNote(n raftentry.Note) bool

	// TransferTo asks Dragonboat to make a node the leader.
	TransferTo(node uint64) error

	// AppliedIndex returns the last entry that the replica has applied, and Lag how many it has stored beyond that.
	AppliedIndex() uint64
	Lag() uint64

	// MayLead reports whether this node may become the leader. named says that the leader has asked for this very node.
	MayLead(named bool) bool

	// Serves reports whether this node has been doing the work of the leader. See direct.Replica.
	Serves() bool

	// ReplicaCount counts the nodes that apply the log, and OtherVoters returns those that vote, without this node.
	ReplicaCount() int
	OtherVoters() []uint64
}

// Status is the state of a log at one moment.
type Status struct {
	Term      uint64 // the latest that the replica knows
	HasLeader bool   // it knows who leads
	Leads     bool   // this node leads
	Begun     bool   // the stream of this node has begun, so all members understand notes
	Leaving   bool   // the node is giving up all its leaderships
	Closing   bool   // the log is being closed
}

// New returns the state of the node self for one group.
func New(self uint64, t timing.Timeouts, log Log) *Handover {
	return &Handover{self: self, timing: t, log: log}
}

// Want makes this node try to succeed the leader of a term, at the next step.
func (h *Handover) Want(term uint64) { h.wanted.Store(term) }

// NameSuccessor says which node should lead when this one leaves. 0 means any.
func (h *Handover) NameSuccessor(node uint64) { h.named.Store(node) }

// YieldTo makes this node, if it leads, offer the group to another at the next step.
func (h *Handover) YieldTo(node uint64) { h.yieldTo.Store(node) }

const (
	quietRTT      = 2 // RTTs without an applied entry, after which missing answers are ignored
	closingOffers = 2 // the number of calls for which Close waits
)

// Step does this node's work in handovers, given the notes that its replica has applied since the last call. It reports whether the log
// must hold its batches back.
func (h *Handover) Step(s Status, notes []raftentry.Note, now time.Time) (held bool) {
	if s.HasLeader && s.Term != h.call.Term || !now.Before(h.until) {
		h.until = time.Time{}
	}
	for _, n := range notes {
		h.handleNote(s, n, now)
	}
	switch wanted, yieldTo := h.wanted.Swap(0), h.yieldTo.Swap(0); {
	case !s.Begun || !s.HasLeader || !h.until.IsZero():
	case s.Leads && yieldTo != 0:
		h.callFor(s, raftentry.NoteOffer, yieldTo, now)
	case s.Leads && s.Leaving:
		h.offer(s, now)
	case !s.Leads && !s.Leaving && wanted == s.Term:
		h.callFor(s, raftentry.NoteRequest, h.self, now)
	}
	if h.Calling(s, now) && h.until.IsZero() && !now.Before(h.repeatAt) {
		h.repeatAt = now.Add(quietRTT * h.timing.RTT)
		h.log.ProposeNote(h.own)
	}
	if h.until.IsZero() {
		return false
	}
	if !h.replied {
		h.reply(s)
	}
	h.succeed(s, now)
	return true
}

// reply answers the open call.
func (h *Handover) reply(s Status) {
	if s.Leads && h.log.Serves() {
		h.log.ProposeNote(raftentry.Note{Verb: raftentry.NoteServing, Term: h.call.Term, Call: h.call.Call, Node: h.self})
	}
	answer := raftentry.Note{Verb: raftentry.NoteWilling, Term: h.call.Term, Call: h.call.Call, Node: h.self}
	if s.Leads || s.Leaving || s.Closing || !h.log.MayLead(h.call.Node == answer.Node) {
		answer.Verb = raftentry.NoteUnwilling
	}
	h.replied = h.log.ProposeNote(answer)
}

// SmoothUntil is called when this node has become the leader of a term. It returns the time by which the node must begin to serve, for
// the change to be no interruption. That is the zero time unless a leader that was serving has handed the group over.
func (h *Handover) SmoothUntil(term uint64) time.Time {
	if !h.asked || !h.served || term != h.call.Term+1 {
		return time.Time{}
	}
	return h.calledAt.Add(h.timing.Transfer())
}

func (h *Handover) callFor(s Status, verb byte, successor uint64, now time.Time) {
	h.own = raftentry.Note{Verb: verb, Term: s.Term, Call: randid.New(), Node: successor}
	h.ownUntil = now.Add(h.timing.Transfer())
	h.repeatAt = now
}

// Calling reports whether a call of this node is still to be applied.
func (h *Handover) Calling(s Status, now time.Time) bool {
	return now.Before(h.ownUntil) && h.own.Term == s.Term && h.own != h.call
}

// offer calls for a successor, and repeats the call until one takes over. Each call pauses the group, so the repeats back off.
func (h *Handover) offer(s Status, now time.Time) {
	hopeless := h.offers >= closingOffers || h.offers > 0 && h.successor() == 0
	if now.Before(h.offerAt) || s.Closing && hopeless || len(h.log.OtherVoters()) == 0 {
		return
	}
	h.callFor(s, raftentry.NoteOffer, h.named.Swap(0), now)
	h.offerAt = now.Add(h.timing.Transfer() << min(h.offers, 4))
	h.offers++
}

// handleNote processes a note from the log. A call is ignored while an earlier one is still open.
func (h *Handover) handleNote(s Status, n raftentry.Note, now time.Time) {
	switch n.Verb {
	case raftentry.NoteRequest, raftentry.NoteOffer:
		if n.Term == s.Term && n != h.call && h.until.IsZero() {
			h.until = now.Add(h.timing.Election())
			h.call = n
			h.calledAt = now
			h.served = false
			h.indexSince = now
			h.answers = nil
			h.replied = false
			h.asked = false
		}
	case raftentry.NoteServing:
		if n.Call == h.call.Call {
			h.served = true
		}
	case raftentry.NoteWilling, raftentry.NoteUnwilling:
		if n.Call == h.call.Call && !slices.Contains(h.answers, n) {
			h.answers = append(h.answers, n)
		}
		if h.refused() {
			h.until = time.Time{}
		}
	}
}

// successor returns the node that is to lead according to the answers so far, or 0 if there is none.
func (h *Handover) successor() (node uint64) {
	for _, a := range h.answers {
		if a.Verb == raftentry.NoteWilling && (a.Node == h.call.Node || node == 0 && h.call.Verb == raftentry.NoteOffer) {
			node = a.Node
		}
	}
	return node
}

// refused reports whether all nodes have answered the last call, and none is to lead.
func (h *Handover) refused() bool {
	return len(h.answers) >= h.log.ReplicaCount() && h.successor() == 0
}

// succeed asks Dragonboat for the leadership, if this node is the successor and has no entries left to apply.
func (h *Handover) succeed(s Status, now time.Time) {
	if h.asked || h.successor() != h.self || h.call.Term != s.Term {
		return
	}
	if index := h.log.AppliedIndex(); index != h.index {
		h.index = index
		h.indexSince = now
	}
	switch {
	case len(h.answers) < h.log.ReplicaCount() && now.Sub(h.indexSince) < quietRTT*h.timing.RTT, h.log.Lag() > 0:
	case h.call.Verb == raftentry.NoteRequest && !now.Before(h.ownUntil):
	default:
		h.asked = h.log.TransferTo(h.self) == nil
	}
}

// DelaysClose reports whether a log that is closing has to wait for another node to take over.
func (h *Handover) DelaysClose(s Status, now time.Time) bool {
	switch {
	case h.offers > 0 && h.call == h.own && h.refused():
		return false // all nodes are leaving
	case h.offers > 0 && (now.Before(h.ownUntil) || now.Before(h.until)): // Step no longer runs if the replica has moved away
		return s.Leads || !s.HasLeader // the successor may need the vote of this node
	}
	return s.Leads && h.forceTransfer(now)
}

// forceTransfer asks Dragonboat to make each of the other voters the leader in turn, and reports whether to continue waiting. It is the
// fallback for members that do not answer calls, which would otherwise have to wait for an election. It repeats the request, since
// Dragonboat may ignore it and a member may be down.
func (h *Handover) forceTransfer(now time.Time) bool {
	others := h.log.OtherVoters()
	if len(others) == 0 {
		return false
	}
	every := 6 * h.timing.RTT
	if h.forced == 0 {
		h.forcedSince = now
	}
	if elapsed := now.Sub(h.forcedSince); elapsed > 2*h.timing.Election() {
		return false
	} else if elapsed >= time.Duration(h.forced)*every {
		if err := h.log.TransferTo(others[h.forced%len(others)]); errors.Is(err, dragonboat.ErrClosed) {
			return false
		}
		h.forced++
	}
	return true
}
