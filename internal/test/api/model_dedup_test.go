package api_test

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Goal: decide which publishes are duplicates, for model_test.go. Method: one list of IDs for each queue, with a linear search.

// refID is an id that a queue remembers.
type refID struct {
	id    string
	e     *refEntry
	until time.Time
	made  *string // of a generated id, see refMessage
}

func (k refID) is(id string) bool { return id != "" && (k.id == id || k.made != nil && *k.made == id) }

// refMemory is the setting by which a queue remembers IDs. After Dedup is switched off, the previous setting still applies.
type refMemory[T comparable] struct {
	last T
	off  time.Time // since when; zero: it is on
}

func (m *refMemory[T]) set(to T, now time.Time) {
	var none T
	if to != none {
		m.last = to
		m.off = time.Time{}
	} else if m.off.IsZero() {
		m.off = now
	}
}

func (m *refMemory[T]) records(now time.Time) bool {
	var none T
	return m.last != none && (m.off.IsZero() || now.Sub(m.off) < 24*time.Hour)
}

// limitKnown forgets ids above the limit, the generated ones first.
func (q *refQueue) limitKnown() {
	for len(q.known) > q.dedup.last.MaxIDs {
		i := max(slices.IndexFunc(q.known, func(k refID) bool { return k.id == "" }), 0)
		q.known = slices.Delete(q.known, i, i+1)
		q.count.Forgotten++
	}
}

// repeats reports whether m is a duplicate in q. If so, it applies the duplicate action to the waiting original.
func (q *refQueue) repeats(m *refMessage, now time.Time) bool {
	i := q.knows(m, now)
	if i < 0 {
		return false
	}
	q.count.Duplicates++
	if e := q.known[i].e; slices.Contains(q.ready, e) || slices.Contains(q.delayed, e) {
		switch q.Dedup.OnDuplicate {
		case bourse.ReplaceWaiting:
			e.m = m
		case bourse.DebounceWaiting:
			e.m = m
			q.debounce(e, now)
		case bourse.BumpWaiting:
			e.level = max(e.level, min(int(m.Priority), q.Priorities-1))
		}
	}
	return true
}

// knows returns the index of the ID of m among the remembered IDs, or a negative number.
func (q *refQueue) knows(m *refMessage, now time.Time) int {
	if len(m.deaths) > 0 || q.Dedup == (bourse.Dedup{}) {
		return -1
	}
	return slices.IndexFunc(q.known, func(k refID) bool {
		return k.is(m.ID) && q.stillCounts(k, now)
	})
}

func (q *refQueue) stillCounts(k refID, now time.Time) bool {
	started := q.Dedup.UntilStarted && (q.isDelivered(k.e) || k.e.failures > 0 || k.e.m.progress != 0)
	return q.remembers(k, now) && !started
}

func (k refID) isOf(m *refMessage) bool { return k.is(m.ID) || k.made != nil && k.made == m.made }

// hasDuplicate reports whether a dead letter cannot be replayed to q, because another message holds its ID there.
func (q *refQueue) hasDuplicate(m *refMessage, now time.Time) bool {
	return (q.Dedup.UntilDone || q.Dedup.UntilStarted) &&
		slices.ContainsFunc(q.known, func(k refID) bool { return k.isOf(m) && q.stillCounts(k, now) })
}

func (q *refQueue) remembers(k refID, now time.Time) bool {
	if q.dedup.last.Window > 0 {
		return now.Before(k.until)
	}
	return q.isDelivered(k.e) || slices.Contains(q.ready, k.e) || slices.Contains(q.delayed, k.e)
}

func (q *refQueue) isDelivered(e *refEntry) bool {
	return slices.ContainsFunc(q.deliveries, func(l *refDelivery) bool { return l.refEntry == e })
}

// remember keeps the id of the message of e, which has just come.
func (q *refQueue) remember(e *refEntry, now time.Time) {
	m := e.m
	replayed := q.replaying == m && (q.dedup.last.UntilDone || q.dedup.last.UntilStarted)
	if len(m.deaths) > 0 && !replayed || !q.dedup.records(now) {
		return
	}
	id := m.ID
	if replayed && id == "" { // it no longer counts as generated
		id = "replayed"
	}
	q.known = slices.DeleteFunc(q.known, func(k refID) bool { return !q.remembers(k, now) || k.isOf(m) })
	q.known = append(q.known, refID{id, e, now.Add(q.dedup.last.Window), m.made})
	q.limitKnown()
}

// rememberAnew applies an Update to the remembered IDs. They stay if the mode of Dedup is the same, and the new window counts from the
// arrival of their messages.
func (q *refQueue) rememberAnew(now time.Time) {
	was := q.dedup.last
	q.known = slices.DeleteFunc(q.known, func(k refID) bool { return !q.remembers(k, now) })
	q.dedup.set(q.Dedup, now)
	to := q.dedup.last
	if (was.Window > 0) != (to.Window > 0) || was.UntilDone != to.UntilDone || was.UntilStarted != to.UntilStarted {
		q.known = nil
	}
	for i := range q.known {
		q.known[i].until = q.known[i].until.Add(to.Window - was.Window)
	}
	q.known = slices.DeleteFunc(q.known, func(k refID) bool { return !q.remembers(k, now) })
	q.limitKnown()
}

// record keeps the id of a message that was done, if q has an inbox.
func (q *refQueue) record(id string, now time.Time) {
	if q.Inbox.Window == 0 {
		return
	}
	q.count.Done++
	q.done = slices.DeleteFunc(q.done, func(k refID) bool { return !now.Before(k.until) })
	if q.seen(id, now) {
		return
	}
	if len(q.done) == q.Inbox.MaxIDs {
		q.done = q.done[1:]
		q.count.Forgotten++
	}
	q.done = append(q.done, refID{id: id, until: now.Add(q.Inbox.Window)})
}

func (q *refQueue) seen(id string, now time.Time) bool {
	return slices.ContainsFunc(q.done, func(k refID) bool { return k.id == id && now.Before(k.until) })
}

// done calls Inbox.Done for d, or Ack if the queue has no inbox.
func (s *sequence) done(d held) error {
	inbox, err := s.b.InboxContext(ctx, d.consumer.q.Name)
	if d.consumer.q != s.ref.queue(d.Queue) || d.consumer.q.Inbox.Window == 0 {
		return d.AckSync(ctx)
	}
	require.NoError(s.t, err)
	return inbox.Done(ctx, d.Delivery)
}

// seen compares what the inbox says of d.
func (s *sequence) seen(d *bourse.Delivery, q *refQueue) {
	inbox, err := s.b.InboxContext(ctx, q.Name)
	if q.Inbox.Window == 0 {
		require.ErrorIs(s.t, err, bourse.ErrInvalid)
		return
	}
	require.NoError(s.t, err)
	seen, err := inbox.Seen(ctx, d)
	if q != s.ref.queue(q.Name) {
		require.ErrorIs(s.t, err, bourse.ErrQueueGone)
		return
	}
	require.NoError(s.t, err)
	require.Equal(s.t, q.seen(d.ID, s.clock.Now()), seen)
}

// redefinedInbox applies the current window of q to the IDs in its inbox, counted from their Done.
func (q *refQueue) redefinedInbox(now time.Time) {
	was := q.inbox.last
	q.inbox.set(q.Inbox, now)
	over := func(k refID) bool { return !now.Before(k.until) }
	q.done = slices.DeleteFunc(q.done, over)
	for i := range q.done {
		q.done[i].until = q.done[i].until.Add(q.inbox.last.Window - was.Window)
	}
	q.done = slices.DeleteFunc(q.done, over)
	for len(q.done) > q.inbox.last.MaxIDs {
		q.done = q.done[1:]
		q.count.Forgotten++
	}
}
