package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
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
		Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Prefetch: decodePrefetch(r), Window: decodePrefetch(r),
	}
}

func decodePrefetch(r *wire.Reader) int32 {
	n := r.Uvarint()
	if n > model.MaxPrefetch {
		r.Fail()
		return 0
	}
	return int32(n)
}

func (m *Machine) setLookahead(l Lookahead, out []Effect) (uint64, []Effect) {
	m.NeedsCheckpoint = true
	q := m.queue(l.Queue)
	if q == nil {
		return AnswerGone, out
	}
	c := q.consumers.find(l.Consumer)
	if c == nil || !c.receives() || c.requeue.detaches() || c.orphaned() {
		return AnswerStale, m.advance(q, out)
	}
	c.prefetch = l.Prefetch
	c.window = l.Window
	q.consumers.fix(c)
	return AnswerOK, m.advance(q, out)
}

// nextConsumer returns the consumer that would get the next message, or nil if none may have it.
func (q *Queue) nextConsumer() *consumer {
	c := q.consumers.next()
	switch {
	case c == nil || c.busy() && !q.fitsWindow(c) || q.singleActive.active != nil && q.challenger() != nil:
		return nil
	case c.failures.streak > 0 && !c.busy():
		return q.inPlaceOf(c)
	}
	return c
}

// fitsWindow reports whether the next message may go to c, where it has to wait.
//
// The answer decides whether a tick is due, so it must not change between commands. With aging, time decides which level is served next,
// and the next message of every level has to fit.
func (q *Queue) fitsWindow(c *consumer) bool {
	if !q.servable() {
		return false
	}
	fits := func(e Entry) bool { return q.canWait(&e) && c.bytes+int64(e.Size) <= model.MaxLookaheadBytes }
	if q.Def.Fairness.Aging == 0 {
		return fits(q.firstAt(q.next(q.now)))
	}
	for level, g := q.nextFrom(model.MaxPriorities - 1); level != noLevel; level, g = q.nextFrom(level - 1) {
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
func (m *Machine) hasLookahead() bool { return slices.ContainsFunc(m.Order, (*Queue).hasWindows) }

func (q *Queue) hasWindows() bool {
	return slices.ContainsFunc(q.consumers.all, func(c *consumer) bool { return c.window > 0 })
}

// viewWindows returns the section of a snapshot that has the window of each consumer, in the order of attachment.
func (q *Queue) viewWindows() func(*sectionWriter) {
	var windows []byte
	for _, c := range q.consumers.all {
		windows = wire.AppendUvarint(windows, uint64(c.window))
	}
	return func(w *sectionWriter) { *w.buf = append(*w.buf, windows...) }
}

func (m *Machine) decodeWindows(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	for _, c := range q.consumers.all {
		c.window = decodePrefetch(r)
		if c.window > 0 && !c.receives() {
			r.Fail()
		}
		q.consumers.fix(c)
	}
}
