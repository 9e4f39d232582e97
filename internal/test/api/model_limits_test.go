package api_test

// Goal: TestModelAPI covers full queues and blocked publishes. Method: the reference sums up the backlog whenever it is asked, and keeps
// the blocked publishes of each queue in a slice. It counts only the sizes of bodies, so the model draws limits at which the size of
// headers makes no difference.

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// The bodies and limits of the model: two large bodies and a few small ones fit, three do not, and a huge one never does.
const (
	largeBody = 3000
	hugeBody  = 9000
	someBytes = 8000
)

// refPublication is a publish, which may have to wait for room.
type refPublication struct {
	m           *refMessage
	left, taken int   // queues that have not answered; that took it
	repeats     int   // of taken, those that knew it
	refused     error // by one of them at least
	known       bool
	err         error // once known
}

type refWait struct {
	p    *refPublication
	turn uint64
}

func (q *refQueue) evicts() bool {
	return q.Overflow == bourse.DropHead || q.Overflow == bourse.DeadLetterHead
}

func (q *refQueue) limited() bool { return q.MaxMessages > 0 || q.MaxBytes > 0 }

// length returns the backlog that counts against the limits. It is called between operations, when no dead letter is in transit.
func (q *refQueue) length() (n, bytes int64) {
	for _, e := range slices.Concat(q.ready, q.delayed) {
		n++
		bytes += int64(len(e.m.Body))
	}
	return n, bytes
}

// exceeds reports whether the given amounts exceed the limits.
func (q *refQueue) exceeds(n, bytes int64) bool {
	return q.MaxMessages > 0 && n > q.MaxMessages || q.MaxBytes > 0 && bytes > q.MaxBytes
}

func (q *refQueue) fits(m *refMessage) bool {
	n, bytes := q.length()
	return !q.exceeds(n+1, bytes+int64(len(m.Body)))
}

// groupLacksRoom reports whether the group of m cannot take so many more messages.
func (q *refQueue) groupLacksRoom(m *refMessage, more int64) bool {
	for _, e := range slices.Concat(q.ready, q.delayed) {
		if e.group == m.GroupID {
			more++
		}
	}
	return q.GroupMaxMessages > 0 && m.GroupID != "" && more > q.GroupMaxMessages
}

func (q *refQueue) tooLarge(m *refMessage) bool { return q.exceeds(1, int64(len(m.Body))) }

// takesAgain reports whether a queue has room for a message that died in it.
func (q *refQueue) takesAgain(m *refMessage) bool {
	n, _ := q.length()
	return n == 0 || q.fits(m)
}

// errorWithoutQueue returns the outcome of publishing a message that reaches no queue.
func errorWithoutQueue(m *bourse.Message) error {
	switch {
	case m.Mandatory:
		return bourse.ErrUnroutable
	case m.Exchange == "":
		return bourse.ErrNotFound
	}
	return nil
}

// goTo offers a publication to each queue that it is routed to.
func (r *reference) goTo(p *refPublication, routed []*refQueue, err error) {
	if err == nil && len(routed) == 0 {
		err = errorWithoutQueue(&p.m.Message)
	}
	if err != nil || len(routed) == 0 {
		p.known = true
		p.err = err
		return
	}
	p.left = 1
	for _, q := range routed {
		switch {
		case q.knows(p.m, r.clock.Now()) >= 0:
			p.repeats++
		case q.groupLacksRoom(p.m, 1):
			p.refused = bourse.ErrGroupFull
			q.count.Rejected++
			continue
		case !q.limited():
		case q.tooLarge(p.m):
			p.refused = bourse.ErrInvalid
			q.count.Rejected++
			continue
		case q.Overflow == bourse.RejectPublish && !q.fits(p.m):
			p.refused = bourse.ErrQueueFull
			q.count.Rejected++
			continue
		case q.Overflow == bourse.Block && (q.over < q.given || !q.fits(p.m)):
			q.line = append(q.line, refWait{p, q.given})
			q.given++
			p.left++
			continue
		}
		r.admit(p.m, q)
		p.taken++
	}
	r.partDone(p)
}

// partDone records that one queue has accepted or refused the publication.
func (r *reference) partDone(p *refPublication) {
	p.left--
	switch {
	case p.left > 0:
	case p.refused != nil || p.taken > 0:
		p.known = true
		p.err = p.refused
	default: // its queues are gone
		routed, err := r.route(p.m.Exchange, p.m.RoutingKey, p.m.Headers)
		r.goTo(p, routed, err)
	}
}

// letIn admits the blocked publishes that now fit, and reports whether there were any.
func (r *reference) letIn() (any bool) {
	for _, q := range r.queues {
		for len(q.line) > 0 && (q.evicts() || q.fits(q.line[0].p.m)) {
			w := q.line[0]
			q.line = q.line[1:]
			q.over = w.turn + 1
			any = true
			if q.groupLacksRoom(w.p.m, 1) && q.knows(w.p.m, r.clock.Now()) < 0 {
				w.p.refused = bourse.ErrGroupFull
				q.count.Rejected++
				r.partDone(w.p)
				continue
			}
			r.admit(w.p.m, q)
			w.p.taken++
			r.partDone(w.p)
		}
	}
	return any
}

// giveUp removes a publication from the queues at which it is blocked.
func (r *reference) giveUp(p *refPublication) {
	for _, q := range r.queues {
		i := slices.IndexFunc(q.line, func(w refWait) bool { return w.p == p })
		if i >= 0 {
			q.line = slices.Delete(slices.Clone(q.line), i, i+1)
			p.refused = bourse.ErrQueueFull
			r.partDone(p)
		}
	}
}

// admit stores a message and delivers it if possible. Otherwise it evicts messages to make room.
func (r *reference) admit(m *refMessage, q *refQueue) {
	from := q.seq + 1
	r.put(m, q)
	r.dispatch(q)
	r.evict(q, from)
}

// evict makes room for the messages from seq from on, as long as one of them waits.
func (r *reference) evict(q *refQueue, from uint64) {
	if !q.evicts() {
		return
	}
	for {
		n, bytes := q.length()
		isNew := func(e *refEntry) bool { return e.number >= from }
		if n < 2 || !q.exceeds(n, bytes) || !slices.ContainsFunc(q.ready, isNew) && !slices.ContainsFunc(q.delayed, isNew) {
			return
		}
		e := q.victim()
		q.takeOut(e)
		q.count.Evicted++
		r.kill(q, e, bourse.ReasonMaxLength)
	}
}

// victim returns the message to evict: the oldest of the lowest level or, if none is ready, the delayed message that is due last.
func (q *refQueue) victim() (v *refEntry) {
	for _, e := range q.ready {
		if v == nil || e.level < v.level || e.level == v.level && e.seq < v.seq {
			v = e
		}
	}
	if v != nil {
		return v
	}
	for _, e := range q.delayed {
		if v == nil || e.readyAt.After(v.readyAt) || e.readyAt.Equal(v.readyAt) && e.seq > v.seq {
			v = e
		}
	}
	return v
}

// refusesTransaction returns why ms do not all fit, or nil. The transaction may ack a delivery of the queue acked and the group
// ofGroup, and publish its message again.
func (r *reference) refusesTransaction(ms []bourse.Message, routes [][]*refQueue, acked *refQueue, ofGroup string, again *back) error {
	more, moreBytes := map[*refQueue]int64{}, map[*refQueue]int64{}
	type inGroup struct {
		queue *refQueue
		group string
	}
	moreInGroup := map[inGroup]int64{}
	for i := range ms {
		m := &refMessage{Message: ms[i]}
		for _, q := range routes[i] {
			group := inGroup{q, m.GroupID}
			if group != (inGroup{acked, ofGroup}) && (again.knows(&ms[i], q) || q.knows(m, r.clock.Now()) < 0) {
				moreInGroup[group]++
				if q.groupLacksRoom(m, moreInGroup[group]) {
					q.count.Rejected++
					return bourse.ErrGroupFull
				}
			}
			if !q.limited() || more[q] == 0 && q != acked && !again.knows(&ms[i], q) && q.knows(m, r.clock.Now()) >= 0 {
				continue
			}
			more[q]++
			moreBytes[q] += int64(len(m.Body))
			n, bytes := q.length()
			var err error
			switch {
			case q.tooLarge(m):
				err = bourse.ErrInvalid
			case q.evicts():
			case q.exceeds(n+more[q], bytes+moreBytes[q]):
				err = bourse.ErrQueueFull
			}
			if err != nil {
				q.count.Rejected++
				return err
			}
		}
	}
	return nil
}

// limit draws limits for a queue. Only the queue "full" refuses or blocks publishes. No dead letter goes there, since it would be retried
// after backoffs that the reference does not know.
func (s *sequence) limit(q *bourse.Queue) {
	if q.Name == "full" {
		q.GroupMaxMessages = one(s.t, "group max messages", []int64{0, 1, 2})
	}
	if rapid.Bool().Draw(s.t, "unlimited") {
		return
	}
	q.MaxMessages = one(s.t, "max messages", []int64{1, 2, 4})
	q.MaxBytes = one(s.t, "max bytes", []int64{0, someBytes})
	policies := []bourse.Overflow{bourse.DropHead}
	if q.DeadLetter.Exchange+q.DeadLetter.RoutingKey != "" {
		policies = append(policies, bourse.DeadLetterHead)
	}
	if q.Name == "full" {
		policies = append(policies, bourse.RejectPublish, bourse.Block, bourse.Block, bourse.Block)
	}
	q.Overflow = one(s.t, "overflow", policies)
	if q.Overflow == bourse.RejectPublish || q.Overflow == bourse.Block {
		// An expired message that is still in transit would count while others arrive.
		q.DeadLetter.Exchange = ""
		q.DeadLetter.RoutingKey = ""
	}
}

// pending is a publish that waits.
type pending struct {
	ref     *refPublication
	cancel  context.CancelFunc // nil: it cannot be
	outcome chan error         // capacity 1
	confirm *bourse.Confirm    // nil: a Publish
}

// submittedContext detects when a Publish has proposed its message, because Publish then calls Done to wait for the outcome. The log may
// call Done earlier, if the message waits for a segment.
type submittedContext struct {
	context.Context
	asked chan struct{} // capacity 1
}

func (c submittedContext) Done() <-chan struct{} {
	var caller [1]uintptr
	runtime.Callers(2, caller[:])
	if f, _ := runtime.CallersFrames(caller[:]).Next(); strings.Contains(f.Function, "chans.Await[") {
		select {
		case c.asked <- struct{}{}:
		default:
		}
	}
	return c.Context.Done()
}

// send publishes m, for which the reference predicts p.
func (s *sequence) send(m bourse.Message, p *refPublication) {
	s.ref.rests()
	if p.known {
		if rapid.Bool().Draw(s.t, "later") {
			s.same(s.b.PublishAsync(ctx, m).Wait(ctx), p.err, "publish and wait %+v", m)
		} else {
			s.same(s.b.Publish(ctx, m), p.err, "publish %+v", m)
		}
		return
	}
	w := &pending{ref: p}
	if rapid.Bool().Draw(s.t, "later") {
		w.confirm = s.b.PublishAsync(ctx, m)
	} else {
		var c submittedContext
		c.Context, w.cancel = context.WithCancel(ctx)
		c.asked = make(chan struct{}, 1)
		w.outcome = make(chan error, 1)
		go func() { w.outcome <- s.b.Publish(c, m) }() // ends with its outcome, which Close brings at the latest
		<-c.asked
	}
	s.waiting = append(s.waiting, w)
}

// flood sends several messages to a queue where they may block.
func (s *sequence) flood() {
	for range rapid.IntRange(1, 4).Draw(s.t, "flood") {
		m := s.message()
		m.Exchange = ""
		m.RoutingKey = "full"
		if len(m.Body) > largeBody+9 {
			m.Body = m.Body[:9]
		}
		routed, want := s.ref.route(m.Exchange, m.RoutingKey, m.Headers)
		s.send(m, s.ref.publish(m, routed, want))
		barrier(s.t, s.b, s.clock)
	}
}

// end waits for the outcome.
func (w *pending) end(t require.TestingT) error {
	if w.confirm != nil {
		bounded, cancel := testenv.Context(ctx)
		defer cancel()
		return w.confirm.Wait(bounded)
	}
	defer w.cancel()
	select {
	case err := <-w.outcome:
		return err
	case <-time.After(testenv.Limit):
		require.Fail(t, "a publish that has its outcome does not return")
		return nil
	}
}

// heard compares the outcomes of the publishes that were blocked, and checks that the others still are. A publish whose queue was deleted
// has been routed again, after the call that the test has waited for.
func (s *sequence) heard() {
	defer barrier(s.t, s.b, s.clock)
	s.waiting = slices.DeleteFunc(s.waiting, func(w *pending) bool {
		if w.ref.known {
			s.same(w.end(s.t), w.ref.err, "a publish that waited")
			return true
		}
		if w.confirm != nil {
			select {
			case <-w.confirm.Done():
				require.Fail(s.t, "the outcome is there", "%v", w.confirm.Err())
			default:
			}
		} else {
			require.Empty(s.t, w.outcome)
		}
		return false
	})
}

// giveUp cancels a publish that waits.
func (s *sequence) giveUp() {
	var those []*pending
	for _, w := range s.waiting {
		if w.cancel != nil {
			those = append(those, w)
		}
	}
	if len(those) == 0 {
		return
	}
	w := one(s.t, "who waits", those)
	w.cancel()
	s.ref.giveUp(w.ref)
	err := w.end(s.t)
	require.ErrorIs(s.t, err, bourse.ErrQueueFull)
	require.ErrorIs(s.t, err, context.Canceled)
	s.waiting = slices.DeleteFunc(s.waiting, func(o *pending) bool { return o == w })
	barrier(s.t, s.b, s.clock)
	s.ref.rests()
}

// closed compares the outcomes of the blocked publishes when the broker is closed.
func (s *sequence) closed() {
	for _, w := range s.waiting {
		err := w.end(s.t)
		if w.ref.taken > 0 {
			require.ErrorIs(s.t, err, bourse.ErrUnknownOutcome)
		} else {
			require.True(s.t, errors.Is(err, bourse.ErrClosed), "%v", err)
		}
	}
	s.waiting = nil
}

// Goal: TestModelAPI covers PublishAtomic and AckAndPublish. Method: the reference first looks for a refusal, and then stores the messages
// one by one before it delivers any.

// transaction draws messages, and returns their targets and the first refusal that does not depend on a queue. The transaction may ack a
// delivery from the queue of, and publish its message again.
func (s *sequence) transaction(of *refQueue, acked *bourse.Message) (ms []bourse.Message, routes [][]*refQueue, refused error) {
	for range rapid.IntRange(1, 4).Draw(s.t, "transaction") {
		m := s.message()
		if acked != nil && rapid.IntRange(0, 2).Draw(s.t, "again") == 0 {
			m = s.again(*acked)
		}
		if m.Exchange == "hash" {
			m.Exchange = "" // several at once do not tell its choice
		}
		routed, err := s.ref.route(m.Exchange, m.RoutingKey, m.Headers)
		if err == nil && len(routed) == 0 {
			err = errorWithoutQueue(&m)
		}
		for _, q := range routed {
			if of == nil {
				of = q
			}
			if q != of && (q.Transient || of.Transient) && err == nil {
				err = bourse.ErrNotAtomic
			}
		}
		if refused == nil {
			refused = err
		}
		ms = append(ms, m)
		routes = append(routes, routed)
	}
	return ms, routes, refused
}

// again returns a delivered message to publish again, unchanged or with a delay.
func (s *sequence) again(m bourse.Message) bourse.Message {
	if rapid.Bool().Draw(s.t, "later") {
		m.Delay = 3 * time.Second
	}
	m.Transient = false // the reference knows no transient messages but those of transient queues
	return m
}

// back describes the queues to which an acked message may return without counting as a duplicate.
type back struct {
	id   string
	into []*refQueue // which have not had it yet
}

// comesBack returns the queues to which d may return: its current queue, and those where it died.
func (r *reference) comesBack(d *bourse.Delivery, from *refQueue) *back {
	c := &back{id: d.ID}
	for _, q := range r.queues {
		if q == from || slices.ContainsFunc(d.Deaths, func(of bourse.Death) bool { return of.Queue == q.Name }) {
			c.into = append(c.into, q)
		}
	}
	return c
}

// knows reports whether q recognizes m as the acked message.
func (c *back) knows(m *bourse.Message, q *refQueue) bool {
	return c != nil && m.ID == c.id && slices.Contains(c.into, q)
}

// enqueueAll is enqueue for several messages, which may include the acked one. It also serves the queue of the acked delivery.
func (r *reference) enqueueAll(ms []bourse.Message, routes [][]*refQueue, acked *back, also ...*refQueue) {
	first := map[*refQueue]uint64{}
	for i, m := range ms {
		if m.Delay > 0 {
			m.DeliverAt = r.clock.Now().Add(m.Delay)
			m.Delay = 0
		}
		shared := newRefMessage(m)
		for _, q := range routes[i] {
			if _, ok := first[q]; !ok {
				first[q] = q.seq + 1
			}
			if acked.knows(&m, q) {
				q.known = slices.DeleteFunc(q.known, func(k refID) bool { return k.is(m.ID) })
				acked.into = slices.DeleteFunc(acked.into, func(of *refQueue) bool { return of == q })
			}
			r.put(shared, q)
			if !slices.Contains(also, q) {
				also = append(also, q)
			}
		}
	}
	for _, q := range also {
		r.dispatch(q)
		if from, ok := first[q]; ok {
			r.evict(q, from)
		}
	}
}

func (s *sequence) publishAtomic() {
	ms, routes, want := s.transaction(nil, nil)
	if want == nil {
		want = s.ref.refusesTransaction(ms, routes, nil, "", nil)
	}
	if want == nil {
		s.ref.enqueueAll(ms, routes, nil)
	}
	s.same(s.b.PublishAtomic(ctx, ms), want, "publish atomically %+v", ms)
}

func (s *sequence) ackAndPublish() {
	if len(s.deliveries) == 0 {
		return
	}
	d := one(s.t, "delivery", s.deliveries)
	q := d.consumer.q
	again := s.ref.comesBack(d.Delivery, q)
	ms, routes, want := s.transaction(q, &d.Message)
	err := d.consumer.refuses(d.Tag)
	if errors.Is(err, bourse.ErrStaleDelivery) {
		s.ref.tooLate(d.consumer, d.Tag)
	}
	if err == nil && want == nil {
		want = s.ref.refusesTransaction(ms, routes, q, d.GroupID, again)
	}
	if err == nil && want == nil {
		d.consumer.ack(d.Tag)
		s.ref.enqueueAll(ms, routes, again, q)
	}
	if err == nil {
		err = want
	}
	s.same(d.AckAndPublish(ctx, ms...), err, "ack %d of %s and publish %+v", d.Tag, d.Queue, ms)
}

// put stores a message without delivering it.
func (r *reference) put(m *refMessage, q *refQueue) {
	now := r.clock.Now()
	if q.repeats(m, now) {
		return
	}
	q.seq++
	q.count.Enqueued++
	e := &refEntry{m: m, seq: q.seq, number: q.seq, level: min(int(m.Priority), q.Priorities-1), arrived: now, group: m.GroupID,
		ttl: m.TTL, start: now}
	if m.DeliverAt.After(now) {
		e.start = m.DeliverAt
		e.readyAt = m.DeliverAt
		q.delayed = append(q.delayed, e)
	} else {
		q.listed++
		e.listed = q.listed
		q.join(e.group)
		q.ready = append(q.ready, e)
	}
	q.remember(e, now)
}

// refuses returns why a delivery cannot be settled, or nil.
func (c *refConsumer) refuses(tag uint64) error {
	switch {
	case c.settled[tag]:
		return bourse.ErrUnknownDelivery
	case c.auto:
		return bourse.ErrAutoAck
	case c.ended != nil:
		return c.ended
	case tag <= c.ackedTo:
		return bourse.ErrUnknownDelivery
	case c.stale[tag]:
		return bourse.ErrStaleDelivery
	}
	return nil
}

// ack ends a delivery, without making further deliveries.
func (c *refConsumer) ack(tag uint64) {
	c.settled[tag] = true
	c.q.back(c.q.deliveries[slices.IndexFunc(c.q.deliveries, func(l *refDelivery) bool { return l.consumer == c && l.tag == tag })])
	c.acked()
}
