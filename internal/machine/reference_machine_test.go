package machine

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: a second opinion on the machine, written from the rules
// rather than from the code. Method: one slice of messages per queue, one of consumers, linear search
// everywhere, nothing that is kept up to date if it can be counted. What a plainMachine says
// must happen outside is a report, which the tests compare with the effects of a machine.

type plainMachine struct {
	now     model.Instant
	session uint32
	nextID  model.QueueID
	queues  []*plainQueue // by id
	gone    []model.QueueID

	schedules []*plainSchedule // by id
}

type plainQueue struct {
	id          model.QueueID
	def         model.Settings // with defaults
	updated     bool
	part        uint8 // of the transaction that is taken now; 0: none
	now         model.Instant
	nextSeq     uint64
	turn        uint64
	paused      bool
	credit      plainCredit            // of Rate
	used        model.Instant          // the last time that counts for Expires
	groupCredit map[string]*plainQueue // of GroupRate: a queue that has it as its Rate
	controls    map[string]plainControl
	messages    []*plainMessage // those that are not gone, by seq
	consumers   []*plainConsumer
	known       []plainID      // that deduplication remembers, in order
	done        []plainID      // that the inbox does
	count       model.Counters // bytes aside

	groupTurn uint64            // turns taken since there are groups
	turns     map[string]uint64 // of each group that has a message ready, delivered, or resting after a delivery
	ungrouped map[int]uint64    // by level: when one without a group was last delivered

	waiting []uint64 // turns of publishes that were told to wait, and did not come in yet
	given   uint64   // of those turns
	stalled bool

	active      *plainConsumer // it may be gone
	activations uint64
}

type plainState int

const (
	plainReady plainState = iota
	plainDelivered
	plainDelayed
	plainDying
	plainInHand // on the way to another queue
)

type plainMessage struct {
	seq        uint64
	number     uint64 // by arrival
	ref        logapi.Ref
	part       uint8
	size       uint32
	overhead   uint32 // the part of size that may not count
	level      int
	arrived    model.Instant
	deliveries uint32
	failures   uint32
	state      plainState
	ttl        time.Duration  // its own; 0: none
	keptTTL    *time.Duration // the TTL that its queue had when an update spared it
	since      model.Instant  // the TTL counts from here
	group      string
	engaged    bool // in hand: it counts against its group
	timed      bool // it waits for a time of day
	plainJob

	at       model.Instant // delayed: until when; delivered: the deadline; dying: since when
	holder   *plainConsumer
	tag      uint64
	slot     model.SlotID // learnt from the machine: where it keeps the delivery is its own affair
	extended bool
	reason   string
	note     string
}

type plainConsumer struct {
	id       model.ConsumerID
	prefetch int
	priority int
	pull     bool
	lastTag  uint64
	turn     uint64
}

// report is what a command makes happen outside, by kind.
type report struct {
	delivered []plainDelivery
	withdrawn []plainTag
	gone      []plainTag // tag 0: consumers of a queue that is gone
	forward   []plainDeath
	freed     []logapi.Ref
	expired   int // of forward and freed; not compared, the counters are
	ended     int // queues that were unused; not compared, topology is
	refused   []Refusal
	stored    int // queues that have the message, or had it; not compared if all have
	topology  bool
	runs      []plainRun
	activated []plainActive
	recalled  []plainActive // with how much less the prefetch is
}

// plainRun is the question what a schedule does.
type plainRun struct {
	id  model.ScheduleID
	due model.Instant
}

type plainTag struct {
	queue    model.QueueID
	consumer model.ConsumerID
	tag      uint64
}

type plainDelivery struct {
	plainTag
	seq                  uint64
	ref                  logapi.Ref
	part                 uint8
	size                 uint32
	deliveries, failures uint32
	deadline, arrived    model.Instant
}

type plainDeath struct {
	queue  model.QueueID
	seq    uint64
	ref    logapi.Ref
	part   uint8
	size   uint32
	failed uint32
	reason string
	note   string
	at     model.Instant
}

func newPlainMachine() *plainMachine {
	p := &plainMachine{nextID: model.ParkingID + 1}
	parking := &plainQueue{id: model.ParkingID, nextSeq: 1}
	parking.def = model.Settings{Name: model.ParkingQueue, Priorities: 1, MaxRetries: model.NoLimit, AckDeadline: 30 * time.Minute,
		GroupConcurrency: 1}
	p.queues = append(p.queues, parking)
	return p
}

func (p *plainMachine) queue(id model.QueueID) *plainQueue {
	for _, q := range p.queues {
		if q.id == id {
			q.now = p.now
			return q
		}
	}
	return nil
}

func (p *plainMachine) named(name string) *plainQueue {
	for _, q := range p.queues {
		if q.def.Name == name {
			return q
		}
	}
	return nil
}

// setWall sets the wall clock by so much.
func (p *plainMachine) setWall(by model.Instant) {
	for _, q := range p.queues {
		for _, m := range q.messages {
			if by != 0 && m.state == plainDelayed && m.timed && m.deliveries == 0 {
				m.at = max(m.at-by, p.now)
				m.since = m.at
			}
		}
	}
}

// pass lets the proposer's clock show at; it may lag behind what an earlier one showed.
func (p *plainMachine) pass(at model.Instant) {
	if at > p.now {
		p.now = at
	}
}

func (q *plainQueue) consumer(id model.ConsumerID) *plainConsumer {
	for _, c := range q.consumers {
		if c.id == id {
			return c
		}
	}
	return nil
}

// unacked returns the message that a consumer holds under a tag, or nil.
func (q *plainQueue) unacked(id model.ConsumerID, tag uint64) *plainMessage {
	for _, m := range q.messages {
		if m.state == plainDelivered && m.holder.id == id && m.tag == tag {
			return m
		}
	}
	return nil
}

func (q *plainQueue) message(seq uint64) *plainMessage {
	for _, m := range q.messages {
		if m.seq == seq {
			return m
		}
	}
	return nil
}

// deliveries are what c holds, by tag.
func (q *plainQueue) deliveries(c *plainConsumer) []*plainMessage {
	var held []*plainMessage
	for _, m := range q.messages {
		if m.state == plainDelivered && m.holder == c {
			held = append(held, m)
		}
	}
	slices.SortFunc(held, func(a, b *plainMessage) int { return cmp.Compare(a.tag, b.tag) })
	return held
}

func (q *plainQueue) outstanding(c *plainConsumer) int {
	n := 0
	for _, m := range q.messages {
		if m.state == plainDelivered && m.holder == c {
			n++
		}
	}
	return n
}

func (q *plainQueue) in(state plainState) int {
	n := 0
	for _, m := range q.messages {
		if m.state == state {
			n++
		}
	}
	return n
}

func (q *plainQueue) enqueue(ref logapi.Ref, size uint32, msg model.Message) {
	m := &plainMessage{
		seq: q.nextSeq, number: q.nextSeq, ref: ref, part: q.part, size: size, arrived: q.now, level: int(msg.Priority),
		ttl: msg.TTL, since: q.now, group: msg.GroupID,
		plainJob: plainJob{retries: msg.MaxRetries, backoff: msg.Retry},
	}
	if !msg.DeliverAt.IsZero() {
		if at := model.Instant(msg.DeliverAt.UnixNano()); at > q.now {
			m.state = plainDelayed
			m.at = at
			m.since = at
			m.timed = msg.Delay == 0
		}
	}
	m.level = q.levelOf(msg.Priority)
	m.overhead = size - q.counts(size, msg)
	q.nextSeq++
	q.count.Enqueued++
	q.messages = append(q.messages, m)
	if m.state == plainReady {
		q.ready(m)
	}
}

func (q *plainQueue) deliver(m *plainMessage, c *plainConsumer) plainDelivery {
	c.lastTag++
	q.turn++
	if m.deliveries > 0 && q.def.QuorumPriorities {
		q.turn += 2
	}
	c.turn = q.turn
	if len(q.turns) > 0 {
		q.groupTurn++
		if m.group == "" {
			q.ungrouped[m.level] = q.groupTurn
		} else {
			q.turns[m.group] = q.groupTurn
		}
	}
	m.at = q.now + model.Instant(q.def.AckDeadline)
	m.state = plainDelivered
	m.holder = c
	m.tag = c.lastTag
	m.extended = false
	m.deliveries++
	q.spend()
	q.rateOf(m.group).spend()
	q.count.Delivered++
	return plainDelivery{
		plainTag: plainTag{q.id, c.id, m.tag}, seq: m.seq, ref: m.ref, part: m.part, size: m.size,
		deliveries: m.deliveries, failures: m.failures, deadline: m.at, arrived: m.arrived,
	}
}

// settled fires the timers that are due and delivers what it can. Messages with the TTL NoWait that are left then expire.
func (q *plainQueue) settled(r *report) {
	q.due(r)
	q.elect(r)
	for {
		m, c := q.next(), q.eligible()
		if m == nil || c == nil || q.paused || q.saturated() || q.heldUntil() != 0 {
			break
		}
		r.delivered = append(r.delivered, q.deliver(m, c))
	}
	q.expire(r, true)
	q.shed(r)
}

// life is how long m may wait: the shorter of both TTLs; NoWait is shorter than any, 0 is none.
func (q *plainQueue) life(m *plainMessage) (time.Duration, bool) {
	ofQueue := q.def.TTL
	if m.keptTTL != nil {
		ofQueue = *m.keptTTL
	}
	switch {
	case m.ttl == model.NoWait || ofQueue == model.NoWait:
		return 0, true
	case m.ttl == 0:
		return ofQueue, ofQueue != 0
	case ofQueue == 0:
		return m.ttl, true
	}
	return min(m.ttl, ofQueue), true
}

// expire ends the ready messages that have waited too long. One that may not wait at all and has just come is spared
// at first.
func (q *plainQueue) expire(r *report, all bool) {
	for _, m := range slices.Clone(q.messages) {
		life, mortal := q.life(m)
		if m.state != plainReady || !mortal || m.since+model.Instant(life) > q.now {
			continue
		}
		if !all && life == 0 && m.since == q.now && m.deliveries == 0 {
			continue
		}
		q.count.Expired++
		r.expired++
		q.die(m, model.ReasonExpired, "", r)
	}
}

// due fails the deliveries that are past their deadline, and ends delays.
func (q *plainQueue) due(r *report) {
	var late []*plainMessage
	for _, m := range q.messages {
		if m.state == plainDelivered && m.at <= q.now {
			late = append(late, m)
		}
	}
	slices.SortStableFunc(late, func(a, b *plainMessage) int { return cmp.Compare(a.at, b.at) })
	for _, m := range late {
		r.withdrawn = append(r.withdrawn, plainTag{q.id, m.holder.id, m.tag})
		q.count.TimedOut++
		q.fail(m, q.pause(m), "no verdict before the deadline", r)
	}
	byTime := slices.Clone(q.messages)
	slices.SortStableFunc(byTime, func(a, b *plainMessage) int { return cmp.Compare(a.at, b.at) })
	for _, m := range byTime {
		if m.state == plainDelayed && m.at <= q.now {
			q.toTail(m)
			q.ready(m)
			if life, mortal := q.life(m); mortal && life == 0 && m.deliveries == 0 && m.since > m.arrived {
				m.since = q.now
			}
		}
	}
	q.expire(r, false)
}

func (q *plainQueue) fail(m *plainMessage, pause time.Duration, note string, r *report) {
	m.failures++
	q.count.Failed++
	dead := false
	switch limit := cmp.Or(m.retries, q.def.MaxRetries); limit {
	case model.NoLimit:
	case model.NoRetry:
		dead = q.id != model.ParkingID
	default:
		dead = int(m.failures) > limit && q.id != model.ParkingID
	}
	if dead {
		q.die(m, model.ReasonDeliveryLimit, note, r)
		return
	}
	if q.def.BumpOnRedelivery {
		m.level = min(m.level+1, q.def.Priorities-1)
	}
	q.rest(m, pause)
}

func (q *plainQueue) rest(m *plainMessage, pause time.Duration) {
	m.holder = nil
	if pause <= 0 {
		q.ready(m)
		return
	}
	m.at = q.now + model.Instant(pause)
	m.state = plainDelayed
	m.freed = q.def.BackoffFreesGroup
	q.endGroups()
}

func (q *plainQueue) die(m *plainMessage, reason, note string, r *report) {
	q.count.Dead++
	m.holder = nil
	waited := reason == model.ReasonExpired || reason == model.ReasonMaxLength
	if q.def.DeadLetter.Discard || waited && q.def.DeadLetter.Exchange+q.def.DeadLetter.RoutingKey == "" {
		q.count.Discarded++
		q.remove(m, r)
		return
	}
	m.state = plainDying
	m.reason = reason
	m.note = note
	m.at = q.now
	q.endGroups()
	r.forward = append(r.forward, q.death(m))
}

func (q *plainQueue) death(m *plainMessage) plainDeath {
	return plainDeath{
		queue: q.id, seq: m.seq, ref: m.ref, part: m.part, size: m.size, failed: m.failures, reason: m.reason, note: m.note, at: m.at,
	}
}

func (q *plainQueue) remove(m *plainMessage, r *report) {
	i := slices.Index(q.messages, m)
	q.messages = slices.Delete(q.messages, i, i+1)
	q.endGroups()
	r.freed = append(r.freed, m.ref)
}

// leave requeues the messages of c, with or without a failure, and forgets c.
func (q *plainQueue) leave(c *plainConsumer, failed bool, r *report) {
	for _, m := range q.deliveries(c) {
		if failed {
			q.fail(m, 0, "", r)
		} else {
			q.count.Released++
			q.rest(m, 0)
		}
	}
	q.consumers = slices.DeleteFunc(q.consumers, func(o *plainConsumer) bool { return o == c })
	if !c.pull {
		q.used = q.now
	}
}

// due is when something happens by itself, 0 for never.
func (p *plainMachine) due() model.Instant {
	at := model.Instant(0)
	for _, q := range p.queues {
		if opens := q.refills(); opens != 0 && (at == 0 || opens < at) {
			at = opens
		}
		if end := q.endsUnused(); end != 0 && (at == 0 || end < at) {
			at = end
		}
		for _, m := range q.messages {
			if (m.state == plainDelivered || m.state == plainDelayed) && (at == 0 || m.at < at) {
				at = m.at
			}
			if opens := q.rateOf(m.group).heldUntil(); m.state == plainReady {
				at = model.Earlier(at, opens)
			}
			if life, mortal := q.life(m); m.state == plainReady && mortal && (at == 0 || m.since+model.Instant(life) < at) {
				at = m.since + model.Instant(life)
			}
		}
	}
	for _, s := range p.schedules {
		if !s.asked && (at == 0 || s.due < at) {
			at = s.due
		}
	}
	return at
}
