package api_test

// Goal: state what a broker must do as plainly as possible, for model_test.go to compare with. Method: slices with linear searches, and one
// rule of the semantics after the other. No code is shared with the broker.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/boursemq/bourse"
)

type reference struct {
	clock     *bourse.TestClock
	exchanges map[string]bourse.Exchange
	bindings  []bourse.Binding
	queues    []*refQueue // in order of declaration; the parking queue first
	consumers map[int]*refConsumer
	attached  int
	dead      []refDeath // in order of death, not moved yet
	schedules []*refSchedule
}

type refQueue struct {
	bourse.Queue
	ready, delayed []*refEntry
	deliveries     []*refDelivery // in order of dispatch
	holds          []*refDelivery // cancelled, and still at work in their groups
	attached       []*refConsumer
	known          []refID // that deduplication remembers
	done           []refID // that the inbox does
	dedup          refMemory[bourse.Dedup]
	inbox          refMemory[bourse.InboxMemory]

	groupTurn  uint64            // see model_queue_test.go
	turns      map[string]uint64 // by group: when it was served last, or came
	looseTurns map[int]uint64    // by level: when a message without a group was
	inHand     *refEntry         // on the way to another queue
	replaying  *refMessage       // the dead letter that a Replay is bringing

	active *refConsumer // it may be gone

	line        []refWait // those who wait for room, see model_limits_test.go
	given, over uint64    // turns in it

	seq, turn  uint64
	listed     uint64 // counts what becomes ready for the first time
	paused     bool
	tokens     refCredit            // see model_queue_test.go
	groupRates map[string]*refQueue // for each group, a queue that has GroupRate as its Rate
	controls   map[string]refControl
	throttled  map[string]time.Time // the groups at their rate, and until when
	count      bourse.QueueStats
}

// refMessage is what all queues that got a message share.
type refMessage struct {
	bourse.Message
	deaths   []bourse.Death
	made     *string // the id that the broker has generated, once a delivery has shown it; nil: it is given
	progress int64
}

func newRefMessage(m bourse.Message) *refMessage {
	if m.ID != "" {
		return &refMessage{Message: m}
	}
	return &refMessage{Message: m, made: new(string)}
}

func (m *refMessage) history() (short string) {
	for _, d := range m.deaths {
		short += fmt.Sprintf("%s/%s/%d/%d/%v ", d.Queue, d.Reason, d.Count, d.Failures, d.TTL)
	}
	return short
}

// refEntry is a message in a queue.
type refEntry struct {
	m                    *refMessage
	seq, number          uint64 // where it stands, and the one that it came with
	listed               uint64
	level                int
	arrived, readyAt     time.Time
	deliveries, failures int
	group                string
	ttl                  time.Duration
	start                time.Time // from when ttl counts
	freed                bool      // while it rests it is not at work in its group
	crashed              bool      // it was unacked in a crash
}

type refDelivery struct {
	*refEntry
	consumer             *refConsumer
	tag                  uint64
	deadline             time.Time
	extended             bool
	deliveries, failures int // as they were then
	recall               time.Time
	staleAt              time.Time // when its TTL ends; zero if it has none, or NoWait
}

type refConsumer struct {
	n, prefetch         int
	most                int  // of prefetch
	cut                 bool // prefetch was
	priority            int
	q                   *refQueue
	pull, auto          bool
	tag, handed         uint64
	ackedTo, turn       uint64
	buffer              []*refDelivery
	settled, stale      map[uint64]bool
	ended               error
	epoch               uint64 // as the broker said it first
	outstandingDelivery int
	failing             refFailures
}

type refDeath struct {
	q      *refQueue
	e      *refEntry
	reason string
}

func newReference(clock *bourse.TestClock) *reference {
	r := &reference{clock: clock, exchanges: map[string]bourse.Exchange{}, consumers: map[int]*refConsumer{}}
	r.addQueue(bourse.Queue{Name: bourse.ParkingQueue, MaxRetries: bourse.NoLimit})
	return r
}

func withDefaults(q bourse.Queue) bourse.Queue {
	if q.Priorities == 0 {
		q.Priorities = 1
	}
	if q.MaxRetries == 0 {
		q.MaxRetries = 20
	}
	if q.Retry.Max == 0 {
		q.Retry.Max = q.Retry.Min
	}
	if q.Retry.Min > 0 && q.Retry.Factor == 0 {
		q.Retry.Factor = 2
	}
	if q.GroupConcurrency == 0 {
		q.GroupConcurrency = 1
	}
	if q.Rate.Deliveries > 0 && q.Rate.Per == 0 {
		q.Rate.Per = time.Second
	}
	if q.Rate.Burst == 0 {
		q.Rate.Burst = q.Rate.Deliveries
	}
	if q.GroupRate.Deliveries > 0 {
		q.GroupRate = withDefaults(bourse.Queue{Rate: q.GroupRate}).Rate
	}
	if q.AckDeadline == 0 {
		q.AckDeadline = 30 * time.Minute
	}
	if q.Dedup != (bourse.Dedup{}) && q.Dedup.MaxIDs == 0 {
		q.Dedup.MaxIDs = 1 << 20
	}
	if q.Inbox.Window > 0 && q.Inbox.MaxIDs == 0 {
		q.Inbox.MaxIDs = 1 << 20
	}
	return q
}

func (r *reference) addQueue(q bourse.Queue) {
	q = withDefaults(q)
	r.queues = append(r.queues, &refQueue{Queue: q, count: bourse.QueueStats{Name: q.Name}, tokens: refCredit{left: wholes(q.Rate.Burst)},
		dedup: refMemory[bourse.Dedup]{last: q.Dedup}, inbox: refMemory[bourse.InboxMemory]{last: q.Inbox}})
}

func (r *reference) queue(name string) *refQueue {
	for _, q := range r.queues {
		if q.Name == name {
			return q
		}
	}
	return nil
}

// publish models a publish with the given route.
func (r *reference) publish(m bourse.Message, routed []*refQueue, err error) *refPublication {
	p := &refPublication{m: newRefMessage(m)}
	if m.Delay > 0 {
		p.m.DeliverAt = r.clock.Now().Add(m.Delay)
		p.m.Delay = 0
	}
	r.goTo(p, routed, err)
	return p
}

// enqueue stores a message in the queues that accept it.
func (r *reference) enqueue(m *refMessage, queues []*refQueue) {
	for _, q := range queues {
		r.admit(m, q)
	}
}

// dispatch makes all possible deliveries. Each change of a queue ends with it.
func (r *reference) dispatch(q *refQueue) {
	maps.DeleteFunc(q.throttled, func(_ string, until time.Time) bool { return !until.After(r.clock.Now()) })
	q.elect()
	r.expireOverdue(q)
	r.deliverAll(q)
	r.lapse(q)
}

func (r *reference) deliverAll(q *refQueue) {
	for len(q.heads()) > 0 && !q.paused && !q.saturated() && q.heldUntil(r.clock.Now()).IsZero() {
		to := q.eligible()
		if to == nil {
			return
		}
		to = q.inPlaceOf(to, r.clock.Now())
		to.buffer = append(to.buffer, r.deliver(q, to))
	}
}

// eligible returns the consumer to serve next, if any has room.
func (q *refQueue) eligible() (to *refConsumer) {
	for _, c := range q.attached {
		if !q.hasRoom(c) {
			continue
		}
		if to == nil || c.before(to) {
			to = c
		}
	}
	return to
}

func (r *reference) deliver(q *refQueue, c *refConsumer) *refDelivery {
	e := q.pop(r.clock.Now())
	e.deliveries++
	q.spend(r.clock.Now())
	q.spendInGroup(e.group, r.clock.Now())
	q.count.Delivered++
	q.turn++
	c.turn = q.turn
	c.tag++
	c.outstandingDelivery++
	l := &refDelivery{refEntry: e, consumer: c, tag: c.tag, deadline: r.clock.Now().Add(q.AckDeadline), deliveries: e.deliveries,
		failures: e.failures, recall: r.clock.Now().Add(q.AckDeadline - q.AckDeadline/3)}
	if q.lifetime(e) > 0 {
		l.staleAt = q.expiry(e)
	}
	q.deliveries = append(q.deliveries, l)
	return l
}

// back removes a delivery from the unacked ones.
func (q *refQueue) back(l *refDelivery) {
	q.deliveries = slices.DeleteFunc(q.deliveries, func(o *refDelivery) bool { return o == l })
	l.consumer.outstandingDelivery--
}

func (r *reference) rest(q *refQueue, e *refEntry, pause time.Duration) {
	if pause == 0 {
		q.ready = append(q.ready, e)
		return
	}
	e.readyAt = r.clock.Now().Add(pause)
	e.freed = q.BackoffFreesGroup
	q.delayed = append(q.delayed, e)
}

func (r *reference) fail(q *refQueue, e *refEntry, pause time.Duration) {
	e.failures++
	q.count.Failed++
	if q.isFatal(e.m, e.failures) {
		r.kill(q, e, bourse.ReasonDeliveryLimit)
		return
	}
	if q.BumpOnRedelivery {
		e.level = min(e.level+1, q.Priorities-1)
	}
	r.rest(q, e, pause)
}

// backoff returns the delay after one more failure.
func (q *refQueue) backoff(e *refEntry) time.Duration {
	retry := q.Retry
	if e.m.Retry != nil {
		retry = withDefaults(bourse.Queue{Retry: *e.m.Retry}).Retry
	}
	if list := retry.Pauses; len(list) > 0 {
		return list[min(e.failures, len(list)-1)]
	}
	d := retry.Min
	for range e.failures {
		d = min(d*time.Duration(retry.Factor), retry.Max) // whole factors only
	}
	return d
}

func (r *reference) kill(q *refQueue, e *refEntry, reason string) {
	q.count.Dead++
	drops := reason == bourse.ReasonExpired || reason == bourse.ReasonMaxLength
	if q.DeadLetter.Discard || drops && q.DeadLetter.Exchange+q.DeadLetter.RoutingKey == "" {
		q.count.Discarded++
		return
	}
	r.dead = append(r.dead, refDeath{q, e, reason})
}

// moveDead moves the dead letters to their targets.
func (r *reference) moveDead() {
	for len(r.dead) > 0 {
		d := r.dead[0]
		r.dead = r.dead[1:]
		m := &refMessage{d.e.m.Message, bury(d.e.m.deaths, d, d.reason), d.e.m.made, d.e.m.progress}
		m.TTL = 0
		m.Delay = 0
		m.DeliverAt = time.Time{}
		dl := d.q.DeadLetter
		if dl.Exchange+dl.RoutingKey == "" {
			r.enqueue(m, r.queues[:1])
			continue
		}
		key := dl.RoutingKey
		if key == "" {
			key = m.RoutingKey
		}
		found, _ := r.route(dl.Exchange, key, m.Headers)
		var targets []*refQueue
		for _, q := range found {
			if d.reason == bourse.ReasonRejected || !roundAgain(m.deaths, q.Name) {
				targets = append(targets, q)
			}
		}
		if len(targets) > 0 {
			m.Exchange = dl.Exchange
			m.RoutingKey = key
		}
		if len(found) == 0 {
			m.deaths = bury(m.deaths, d, bourse.ReasonUnroutable)
		} else if len(targets) < len(found) {
			m.deaths = bury(m.deaths, d, bourse.ReasonCycle)
		}
		if len(targets) < max(len(found), 1) {
			targets = append(targets, r.queues[0])
		}
		r.enqueue(m, targets)
	}
}

func bury(history []bourse.Death, of refDeath, reason string) []bourse.Death {
	d := bourse.Death{Queue: of.q.Name, Reason: reason, Exchange: of.e.m.Exchange, RoutingKey: of.e.m.RoutingKey,
		TTL: of.e.m.TTL}
	rest := slices.DeleteFunc(slices.Clone(history), func(h bourse.Death) bool {
		if h.Queue != d.Queue || h.Reason != reason {
			return false
		}
		d = h
		return true
	})
	d.Count++
	d.Failures = of.e.failures
	return append([]bourse.Death{d}, rest...)
}

// roundAgain detects a dead-letter cycle: the message has died in queue, and has not been rejected then or since.
func roundAgain(history []bourse.Death, queue string) bool {
	for _, h := range history {
		if h.Reason == bourse.ReasonRejected || h.Queue == queue {
			return h.Reason != bourse.ReasonRejected
		}
	}
	return false
}

func (r *reference) attach(q *refQueue, prefetch, priority int, pull, auto bool) *refConsumer {
	r.attached++
	c := &refConsumer{n: r.attached, prefetch: prefetch, most: prefetch, priority: priority, q: q, pull: pull, auto: auto,
		settled: map[uint64]bool{}, stale: map[uint64]bool{}}
	r.consumers[c.n] = c
	q.attached = append(q.attached, c)
	r.dispatch(q)
	return c
}

func (r *reference) subscribe(queue string, opts bourse.SubscribeOptions) (int, error) {
	q := r.queue(queue)
	if q == nil {
		return 0, bourse.ErrNotFound
	}
	if opts.Prefetch == 0 {
		opts.Prefetch = 256
	}
	return r.attach(q, opts.Prefetch, opts.Priority, false, opts.AutoAck).n, nil
}

func (r *reference) closeConsumer(n int) {
	c := r.consumers[n]
	delete(r.consumers, n)
	gone := c.ended != nil
	c.ended = bourse.ErrUnknownDelivery
	if gone {
		return
	}
	c.q.attached = slices.DeleteFunc(c.q.attached, func(o *refConsumer) bool { return o == c })
	r.giveBack(c, false)
	r.dispatch(c.q)
}

// giveBack requeues all unacked deliveries of c in the order of their tags.
func (r *reference) giveBack(c *refConsumer, failed bool) {
	c.q.endHolds(c, func(*refDelivery) bool { return true })
	for _, l := range slices.Clone(c.q.deliveries) {
		switch {
		case l.consumer != c:
		case failed:
			c.q.back(l)
			l.crashed = true
			r.fail(c.q, l.refEntry, 0)
		default:
			c.q.back(l)
			c.q.count.Released++
			c.q.ready = append(c.q.ready, l.refEntry)
		}
	}
}

// next predicts the result of Next. If it returns neither a delivery nor an error, Next must block.
func (r *reference) next(n int) (*refDelivery, error) {
	c := r.consumers[n]
	if c.ended != nil || len(c.buffer) == 0 {
		return nil, c.ended
	}
	l := c.buffer[0]
	c.buffer = c.buffer[1:]
	c.handed = l.tag
	if c.auto {
		c.q.back(l)
		c.acked()
		r.dispatch(c.q)
	}
	return l, nil
}

// isStale reports whether Next hands the prefetched delivery l back.
func (r *reference) isStale(l *refDelivery) bool {
	return !l.consumer.auto && !l.staleAt.IsZero() && !l.staleAt.After(r.clock.Now())
}

// handBack requeues the first prefetched delivery of c, which does not count against a rate.
func (r *reference) handBack(c *refConsumer) {
	l, q := c.buffer[0], c.q
	c.buffer = c.buffer[1:]
	q.back(l)
	q.count.Released++
	q.refund(r.clock.Now())
	q.refundInGroup(l.group, r.clock.Now())
	q.ready = append(q.ready, l.refEntry)
	r.dispatch(q)
}

func (r *reference) get(queue string) (*refDelivery, *refConsumer, error) {
	q := r.queue(queue)
	if q == nil {
		return nil, nil, bourse.ErrNotFound
	}
	if q.SingleActiveConsumer {
		return nil, nil, bourse.ErrInvalid
	}
	i := slices.IndexFunc(q.attached, func(c *refConsumer) bool { return c.pull })
	if i < 0 {
		r.attach(q, 0, 0, true, false)
		i = len(q.attached) - 1
	}
	if q.paused || q.saturated() || !q.heldUntil(r.clock.Now()).IsZero() {
		return nil, nil, bourse.ErrHeldBack
	}
	if len(q.heads()) == 0 && q.pausedReady() > 0 {
		return nil, nil, bourse.ErrHeldBack
	}
	if len(q.heads()) == 0 {
		return nil, nil, bourse.ErrEmpty
	}
	c := q.attached[i]
	l := r.deliver(q, c)
	c.handed = l.tag
	return l, c, nil
}

// settle acks, nacks, rejects or releases the delivery that c has, or had, under tag.
func (r *reference) settle(c *refConsumer, tag uint64, how string, pause time.Duration) error {
	if err := c.refuses(tag); err != nil {
		if how != "extend" && errors.Is(err, bourse.ErrStaleDelivery) {
			r.tooLate(c, tag)
		}
		return err
	}
	q := c.q
	l := q.deliveries[slices.IndexFunc(q.deliveries, func(l *refDelivery) bool { return l.consumer == c && l.tag == tag })]
	if how == "extend" {
		l.deadline = r.clock.Now().Add(pause + time.Second)
		l.extended = true
		return nil
	}
	c.settled[tag] = true
	q.back(l)
	switch how {
	case "ack", "done":
		c.acked()
	case "nack":
		r.nack(l, q.backoff(l.refEntry))
	case "after":
		r.nack(l, pause)
	case "reject":
		c.failed(r.clock.Now())
		l.refEntry.failures++
		q.count.Failed++
		r.kill(q, l.refEntry, bourse.ReasonRejected)
	case "release":
		q.count.Released++
		r.rest(q, l.refEntry, pause)
	}
	r.dispatch(q)
	return nil
}

func (r *reference) ackUpTo(n int, tag uint64) error {
	c := r.consumers[n]
	switch {
	case c.ended != nil:
		return c.ended
	case c.auto:
		return bourse.ErrAutoAck
	case tag > c.handed:
		return bourse.ErrUnknownDelivery
	}
	if tag == 0 {
		tag = c.handed
	}
	c.ackedTo = max(c.ackedTo, tag)
	c.q.endHolds(c, func(l *refDelivery) bool { return l.tag <= tag })
	for _, l := range slices.Clone(c.q.deliveries) {
		if l.consumer == c && l.tag <= tag {
			c.q.back(l)
			c.acked()
		}
	}
	r.dispatch(c.q)
	return nil
}

func (r *reference) pause(queue string, paused bool) error {
	q := r.queue(queue)
	if q == nil {
		return bourse.ErrNotFound
	}
	q.paused = paused
	r.dispatch(q)
	return nil
}

func (r *reference) purge(queue string) (int, error) {
	q := r.queue(queue)
	if q == nil {
		return 0, bourse.ErrNotFound
	}
	n := len(q.ready) + len(q.delayed)
	q.ready = nil
	q.delayed = nil
	q.count.Purged += uint64(n)
	return n, nil
}

// due returns the time of the next timer of q, or zero if there is none.
func (q *refQueue) due() (at time.Time) {
	sooner := func(t time.Time) {
		if at.IsZero() || t.Before(at) {
			at = t
		}
	}
	for _, l := range slices.Concat(q.deliveries, q.holds) {
		sooner(l.deadline)
	}
	for _, until := range q.throttled {
		sooner(until)
	}
	for _, e := range q.delayed {
		sooner(e.readyAt)
	}
	for _, c := range q.attached {
		for _, l := range c.buffer {
			sooner(l.recall)
		}
	}
	if q.Rate.Deliveries > 0 && !q.paused && !q.saturated() && len(q.heads()) > 0 && q.eligible() != nil {
		sooner(q.opens())
	}
	for _, e := range q.perishable() {
		if at := q.expiry(e); !at.IsZero() {
			sooner(at)
		}
	}
	return at
}

// pass fires all timers that are due by limit, one instant after the other. It sets the clock to each instant meanwhile, since events take
// their times from it.
func (r *reference) pass(limit time.Time) {
	real := r.clock
	defer func() { r.clock = real }()
	for {
		var at time.Time
		for _, q := range r.queues {
			if due := q.due(); !due.IsZero() && !due.After(limit) && (at.IsZero() || due.Before(at)) {
				at = due
			}
		}
		for _, s := range r.schedules {
			if !s.due.After(limit) && (at.IsZero() || s.due.Before(at)) {
				at = s.due
			}
		}
		if at.IsZero() {
			return
		}
		r.clock = bourse.NewTestClock(at)
		due := slices.DeleteFunc(slices.Clone(r.queues), func(q *refQueue) bool { return !q.due().Equal(at) })
		r.recall(at)
		for _, q := range due {
			r.expire(q, at)
		}
		r.fire(at)
		r.rests()
	}
}

func (r *reference) expire(q *refQueue, now time.Time) {
	q.holds = slices.DeleteFunc(q.holds, func(l *refDelivery) bool { return !l.deadline.After(now) })
	deliveries := slices.Clone(q.deliveries)
	// If both are due, extended deliveries expire after those that were not extended.
	sort.SliceStable(deliveries, func(i, j int) bool { return !deliveries[i].extended && deliveries[j].extended })
	for _, l := range deliveries {
		if l.deadline.After(now) {
			continue
		}
		c := l.consumer
		q.back(l)
		if l.tag > c.handed {
			c.buffer = slices.DeleteFunc(c.buffer, func(o *refDelivery) bool { return o == l })
		} else {
			c.stale[l.tag] = true
		}
		q.count.TimedOut++
		c.failed(r.clock.Now())
		r.fail(q, l.refEntry, q.backoff(l.refEntry))
	}
	for _, e := range slices.SortedStableFunc(slices.Values(q.delayed), func(a, b *refEntry) int {
		return cmp.Or(a.readyAt.Compare(b.readyAt), cmp.Compare(a.seq, b.seq))
	}) {
		if !e.readyAt.After(now) {
			q.toTail(e)
			q.awake(e, now)
		}
	}
	r.dispatch(q)
}

// recall requeues the prefetched messages that have waited too long for Next, and all later ones of that consumer. expire delivers them
// again.
func (r *reference) recall(now time.Time) {
	for _, n := range slices.Sorted(maps.Keys(r.consumers)) {
		c := r.consumers[n]
		if c.ended != nil || !slices.ContainsFunc(c.buffer, func(l *refDelivery) bool { return !l.recall.After(now) }) {
			continue
		}
		for _, l := range c.buffer {
			c.q.back(l)
			c.q.count.Released++
			c.q.ready = append(c.q.ready, l.refEntry)
		}
		if fewer := c.outstandingDelivery + (len(c.buffer)+1)/2; fewer < c.prefetch {
			c.prefetch = fewer
			c.cut = true
		}
		c.buffer = nil
	}
}

// regain models the effect of a Next that finds no message.
func (r *reference) regain(c *refConsumer) {
	if c.cut {
		c.prefetch = c.most
		c.cut = false
		r.dispatch(c.q)
	}
}

// toTail moves e to the tail after its backoff or delayed release, unless it has a group.
func (q *refQueue) toTail(e *refEntry) {
	if q.Retry.AtTail && e.deliveries > 0 && e.group == "" {
		q.seq++
		e.seq = q.seq
	}
}

// reopen starts a new session. The consumers are gone, after a clean close or a crash.
func (r *reference) reopen(lost bool) {
	r.queues = slices.DeleteFunc(r.queues, func(q *refQueue) bool {
		r.bindings = slices.DeleteFunc(r.bindings, func(b bourse.Binding) bool { return q.Transient && b.Queue == q.Name })
		return q.Transient
	})
	for _, q := range r.queues {
		for _, c := range q.attached {
			r.giveBack(c, lost)
		}
		q.attached = nil
		q.line = nil
		r.expire(q, r.clock.Now())
	}
	r.consumers = map[int]*refConsumer{}
	r.fire(r.clock.Now())
	r.rests()
}

// rests runs all consequences of the last event that happen at the same instant.
func (r *reference) rests() {
	for again := true; again; {
		r.moveDead()
		again = r.letIn()
	}
}

func (q *refQueue) stats(now time.Time) bourse.QueueStats {
	s := q.count
	s.Ready = len(q.ready)
	s.Unacked = len(q.deliveries)
	s.Delayed = len(q.delayed)
	for _, e := range q.delayed {
		if e.failures > 0 {
			s.Retrying++
		}
	}
	s.HeldUntil = q.heldUntil(now)
	s.Paused = q.paused
	if s.HeldUntil.IsZero() && len(q.throttled) > 0 && len(q.ready) > q.pausedReady() && len(q.heads()) == 0 {
		s.HeldUntil = slices.MinFunc(slices.Collect(maps.Values(q.throttled)), time.Time.Compare)
	}
	if q.Priorities > 1 {
		s.Levels = make([]bourse.LevelStats, q.Priorities)
	}
	slices.SortFunc(q.ready, func(a, b *refEntry) int { return cmp.Compare(b.seq, a.seq) })
	for _, e := range q.ready {
		if s.Levels != nil {
			l := &s.Levels[e.level]
			l.Ready++
			l.Oldest = now.Sub(e.arrived) // the first of them is the last here
		}
	}
	q.addPausedGroups(&s, now)
	s.Length = int64(s.Ready + s.Delayed)
	s.MaxMessages = q.MaxMessages
	s.MaxBytes = q.MaxBytes
	s.Waiting = len(q.line)
	for _, c := range q.attached {
		if !c.pull {
			s.Consumers++
		}
	}
	return s
}

func (r *reference) stats() (all []bourse.QueueStats) {
	for _, q := range r.queues {
		all = append(all, q.stats(r.clock.Now()))
	}
	slices.SortFunc(all, func(a, b bourse.QueueStats) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// crashMakesSuspects reports whether an unacked message has been through a crash before.
func (r *reference) crashMakesSuspects() bool {
	return slices.ContainsFunc(r.queues, func(q *refQueue) bool {
		return slices.ContainsFunc(q.deliveries, func(l *refDelivery) bool { return l.crashed })
	})
}

func (r *reference) hasUnacked() bool {
	return slices.ContainsFunc(r.queues, func(q *refQueue) bool { return len(q.deliveries) > 0 })
}

// Goal: the reference of TestModelAPI covers delays and TTLs. Method: it computes the times of a message whenever they are needed.

func (q *refQueue) lifetime(e *refEntry) time.Duration {
	if e.ttl != 0 && (q.TTL == 0 || e.ttl < q.TTL) { // NoWait is less than all
		return e.ttl
	}
	return q.TTL
}

// perishable returns the messages that expire if they have a TTL: the ready ones, and those in a backoff.
func (q *refQueue) perishable() []*refEntry {
	all := slices.Clone(q.ready)
	for _, e := range q.delayed {
		if e.deliveries > 0 {
			all = append(all, e)
		}
	}
	return all
}

// expiry returns when the perishable message e expires, or zero if it never does. With NoWait it is the instant of arrival.
func (q *refQueue) expiry(e *refEntry) time.Time {
	switch ttl := q.lifetime(e); {
	case ttl == 0:
		return time.Time{}
	case ttl > 0:
		return e.start.Add(ttl)
	case e.deliveries == 0:
		return e.start.Add(1)
	}
	return e.start
}

// awake makes a delayed message ready.
func (q *refQueue) awake(e *refEntry, now time.Time) {
	q.takeOut(e)
	if e.deliveries == 0 { // its publisher delayed it; otherwise its group has existed throughout
		if e.start.After(now) || q.lifetime(e) == bourse.NoWait {
			e.start = now
		}
		q.join(e.group)
	} else if e.freed {
		q.join(e.group)
	}
	q.listed++
	e.listed = q.listed
	q.ready = append(q.ready, e)
}

// expireOverdue dead-letters the messages whose TTL has passed.
func (r *reference) expireOverdue(q *refQueue) {
	var over []*refEntry
	for _, e := range q.perishable() {
		if at := q.expiry(e); !at.IsZero() && !at.After(r.clock.Now()) {
			over = append(over, e)
		}
	}
	slices.SortFunc(over, func(a, b *refEntry) int { return cmp.Or(q.expiry(a).Compare(q.expiry(b)), cmp.Compare(a.seq, b.seq)) })
	r.expireAll(q, over)
}

// lapse dead-letters the messages with NoWait that could not be delivered on arrival.
func (r *reference) lapse(q *refQueue) {
	var over []*refEntry
	for _, e := range q.ready {
		if q.lifetime(e) == bourse.NoWait {
			over = append(over, e)
		}
	}
	slices.SortFunc(over, func(a, b *refEntry) int { return cmp.Compare(a.listed, b.listed) })
	r.expireAll(q, over)
}

func (r *reference) expireAll(q *refQueue, over []*refEntry) {
	for _, e := range over {
		q.takeOut(e)
		q.count.Expired++
		r.kill(q, e, bourse.ReasonExpired)
	}
}
