package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A consumer with a lookahead has two limits on its unacked messages. Up to its prefetch it has free handlers, and gets any message. Beyond
// that, up to its window, a message has to wait for a handler. A crash counts a failure for each unacked message, so the window takes no
// message on its last attempt: it would be dead-lettered without having started.
//
// Such a message is not skipped. It holds up the lookahead of all consumers until one of them is below its prefetch, which takes no longer
// than it would without any lookahead. Consumers below their prefetch are always served first, whatever their priority.

// Lookahead sets both limits of an attached consumer. An Attach sets the window back to 0.
type Lookahead struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Prefetch int32
	Window   int32
}

// AppendTo appends the command.
func (c Lookahead) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdLookahead, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	dst = wire.AppendUvarint(dst, uint64(c.Prefetch))
	return wire.AppendUvarint(dst, uint64(c.Window))
}

func decodeLookahead(r *wire.Reader) Lookahead {
	return Lookahead{
		Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Prefetch: ledger.DecodePrefetch(r), Window: ledger.DecodePrefetch(r),
	}
}

func (m *Machine) setLookahead(l Lookahead, out []Effect) (uint64, []Effect) {
	m.NeedsCheckpoint = true
	q := m.queue(l.Queue)
	if q == nil {
		return AnswerGone, out
	}
	c := q.consumers.Find(l.Consumer)
	if c == nil || !c.Receives() || c.Detaching() || c.Orphaned() {
		return AnswerStale, m.advance(q, out)
	}
	q.consumers.SetLookahead(c, l.Prefetch, l.Window)
	return AnswerOK, m.advance(q, out)
}

// nextConsumer returns the consumer that would get the next message, or nil if none may have it.
func (q *Queue) nextConsumer() *ledger.Consumer {
	c := q.consumers.Next()
	switch {
	case c == nil || c.Busy() && !q.fitsWindow(c) || q.consumers.Active() != nil && q.challenger() != nil:
		return nil
	case c.Streak() > 0 && !c.Busy():
		return q.inPlaceOf(c)
	}
	return c
}

// fitsWindow reports whether the next message may go to c, where it has to wait.
//
// The answer decides whether a tick is due, so it must not change between commands. With aging, time decides which level is served next,
// and the next message of every level has to fit.
func (q *Queue) fitsWindow(c *ledger.Consumer) bool {
	if !q.servable() {
		return false
	}
	fits := func(e Entry) bool { return q.canWait(&e) && c.Bytes()+int64(e.Size) <= model.MaxLookaheadBytes }
	if q.Def.Fairness.Aging == 0 {
		return fits(q.firstAt(q.next(q.now)))
	}
	for level, g := q.nextFrom(model.MaxPriorities - 1); level != groups.NoLevel; level, g = q.nextFrom(level - 1) {
		if !fits(q.firstAt(level, g)) {
			return false
		}
	}
	return true
}

// canWait reports whether e may wait for a handler, because one more failure would not dead-letter it. A suspect must run when it is
// started, or it would be blamed for the crashes of others.
func (q *Queue) canWait(e *Entry) bool {
	return !model.OverLimit(e.Failures+1, q.maxRetries(e)) && !q.isSuspect(e)
}

// hasLookahead reports whether the snapshot needs lookaheadLayout.
func (m *Machine) hasLookahead() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.consumers.HasWindows() })
}
