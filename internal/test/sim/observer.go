package sim

import (
	"cmp"
	"iter"
	"slices"
	"time"
)

// observer models the queues from what publishers and consumers know. It sees each command with its outcome, and fails if that outcome
// is impossible. It never looks into the system. It keeps a message until it has seen the message end.
type observer struct {
	now     int64
	session uint64
	byID    []*view // by id; nil: gone, or never declared
	order   []*view // those that exist, by id
	lastID  uint64
	refs    []reference // by ref
	dirty   []uint64    // refs whose counts changed with this command

}

// reference counts the uses of a command in the log that holds a message.
type reference struct {
	number uint64 // of the message
	held   int32  // references that the system took and did not free
	live   int32  // copies that the observer knows
}

// view is the observer's model of one queue.
type view struct {
	id        uint64
	spec      Spec
	now       int64 // the time of the last command that concerned the queue
	copies    []message
	ended     int // how many of copies have ended
	consumers []member
	ids       map[uint64]int64 // message ids, each with the end of its dedup window
	turn      uint64
	active    uint64 // the single active consumer; 0: none
	due       int64  // when something will be due here; 0: never
	count     Counts
	controls  [1 + messageGroups]control // by message group; the first stays zero
	durable   bool                       // a handler has written to a journal here
	touched   bool                       // this command concerns the queue
	lapsed    bool                       // a message with the TTL NoWait has expired with this command
	heldUp    bool                       // likewise, or only ticks have followed, which skip a queue where nothing is due
}

// repeats reports whether v has taken a message with that id within its window. If not, it remembers the id from now on.
func (v *view) repeats(key uint64, now int64) bool {
	if key == 0 || v.spec.Window == 0 {
		return false
	}
	if v.ids[key] > now {
		return true
	}
	v.ids[key] = now + int64(v.spec.Window)
	return false
}

// state of a message in a queue.
type state byte

const (
	waiting state = iota // ready from hi on, and not before lo
	unacked
	dying
	ended
)

// message is the copy of a message in one queue.
type message struct {
	ref         uint64
	number      uint64
	priority    uint8
	level       uint8
	state       state
	reason      Reason
	ordered     bool // if dying: its move has been requested
	arrived     int64
	start       int64 // its TTL counts from here
	ttl         time.Duration
	lo, hi      int64
	deliveries  uint32
	failures    uint32
	consumer    uint64
	tag         uint64
	slot        int32
	deadline    int64
	retries     int // Message.Retries
	progress    int64
	journal     Journal
	started     bool   // it is a durable job of this queue, and has written to its journal
	id          uint64 // as its queue knows it
	storedID    uint64 // as the command at ref has it
	group       int    // as its queue knows it
	storedGroup int    // as the command at ref has it
	seq         uint64 // of its arrival here, from 1
	// cycle has a bit for each queue where the message was dead-lettered since a consumer last rejected it, to detect cycles. The bits
	// come from queue names, since a deleted queue may be declared again.
	cycle uint64
}

// member is a consumer of a queue.
type member struct {
	id          uint64
	prefetch    int
	window      int
	pull        bool // it attached without a prefetch, so it only gets messages by Take
	outstanding int
	rank        int
	lastTag     uint64
	turn        uint64 // when it was served last
}

func (o *observer) reset() {
	o.now = 0
	o.session = 0
	o.lastID = 1
	clear(o.byID)
	o.byID = o.byID[:0]
	o.order = o.order[:0]
	o.refs = o.refs[:0]
	o.dirty = o.dirty[:0]
	o.add(1, Spec{Name: Parking, Levels: 1, Retries: Unlimited, Deadline: 30 * time.Minute})
}

func (o *observer) add(id uint64, spec Spec) {
	v := &view{id: id, spec: spec, now: o.now, ids: map[uint64]int64{}}
	for uint64(len(o.byID)) <= id {
		o.byID = append(o.byID, nil)
	}
	o.byID[id] = v
	o.order = append(o.order, v)
}

// queue returns the view of id, or nil.
func (o *observer) queue(id uint64) *view {
	if id >= uint64(len(o.byID)) {
		return nil
	}
	return o.byID[id]
}

// alive returns the view of the queue of an effect, which must exist.
func (o *observer) alive(e *Effect) *view {
	v := o.queue(e.Queue)
	if v == nil {
		fail("I23", "queue %d is gone, and has the effect %+v", e.Queue, *e)
	}
	return v
}

func (o *observer) named(name string) *view {
	for _, v := range o.order {
		if v.spec.Name == name {
			return v
		}
	}
	return nil
}

// reference returns the counts for ref, and marks them as changed.
func (o *observer) reference(ref uint64) *reference {
	for uint64(len(o.refs)) <= ref {
		o.refs = append(o.refs, reference{})
	}
	o.dirty = append(o.dirty, ref)
	return &o.refs[ref]
}

// see applies the command at ref in the log to the observer, and checks its outcome.
func (o *observer) see(ref uint64, c *Command, out *Outcome) {
	o.now = max(o.now, c.At)
	if out.Kept > 0 {
		o.reference(ref).held += int32(out.Kept)
	}
	o.command(ref, c, out)
	for _, v := range o.order {
		if v.touched {
			v.now = o.now
			o.pass(v)
		}
	}
	switch {
	case c.Kind == Change:
		o.changed(ref, c, out)
	case c.Kind == Take && out.Code == OK:
		// Overdue messages were requeued before this delivery was made. Deliveries to other consumers were made after it.
		for i := range out.Effects {
			if out.Effects[i].Kind != Deliver {
				o.effect(&out.Effects[i])
			}
		}
		if out.Delivery.Queue != c.Queue || out.Delivery.Consumer != c.Consumer {
			fail("I6", "queue %d: consumer %x took a delivery of consumer %x", c.Queue, c.Consumer, out.Delivery.Consumer)
		}
		o.deliver(&out.Delivery, true)
		for i := range out.Effects {
			if out.Effects[i].Kind == Deliver {
				o.effect(&out.Effects[i])
			}
		}
	default:
		for i := range out.Effects {
			o.effect(&out.Effects[i])
		}
	}
	for _, v := range o.order {
		if v.touched {
			v.touched = false
			v.heldUp = v.heldUp && c.Kind == Tick
			o.finish(v)
		}
	}
	for _, r := range o.dirty {
		if b := &o.refs[r]; b.held != b.live {
			fail("I16", "the log keeps the command at %d for %d messages, %d of it are in queues", r, b.held, b.live)
		}
	}
	o.dirty = o.dirty[:0]
}

func (o *observer) effect(e *Effect) {
	switch e.Kind {
	case Deliver:
		o.deliver(e, false)
	case Withdraw:
		o.withdraw(e)
	case QueueGone: // checked in delete
	case Forward:
		o.forward(e)
	case Free:
		o.reference(e.Ref).held--
	case Active:
		o.activated(e)
	}
}

// pass advances the time in v to v.now.
func (o *observer) pass(v *view) {
	for m := range v.readyAt(v.now) {
		m.wakeIfDue(v.now)
		if m.deliveries == 0 && m.start > m.arrived && v.life(m) == NoWait {
			m.start = v.now // its delay ends only now, so its TTL starts now
		}
		o.expireDue(v, m)
	}
}

// life returns how long m may wait in v; 0 means for ever. It is the shorter of the TTLs of the message and the queue. NoWait is
// shorter than any other.
func (v *view) life(m *message) time.Duration {
	if m.started {
		return 0
	}
	if m.ttl == 0 || v.spec.TTL == 0 {
		return cmp.Or(m.ttl, v.spec.TTL)
	}
	return min(m.ttl, v.spec.TTL)
}

// expires returns when m, which is ready, expires, or 0 for never. A message that may not wait and was never delivered has until the
// end of the command; finish then expires it.
func (v *view) expires(m *message) int64 {
	switch life := v.life(m); {
	case life == 0:
		return 0
	case life > 0:
		return m.start + int64(life)
	case m.deliveries == 0:
		return v.now + 1
	}
	return m.start
}

// expireDue expires m, which is ready, if its TTL is over.
func (o *observer) expireDue(v *view, m *message) {
	if at := v.expires(m); at != 0 && at <= v.now {
		o.die(v, m, Expired)
	}
}

// finish checks v after a command.
func (o *observer) finish(v *view) {
	v.due = 0
	ready, unsure, delayed, held, dead := 0, 0, 0, 0, 0
	deliverable := 0
	for m := range v.present {
		at := int64(0)
		switch m.state {
		case waiting:
			switch {
			case m.hi <= v.now && v.life(m) == NoWait:
				o.lapse(v, m)
			case m.hi <= v.now:
				ready++
				if !v.mayBeBlocked(m, v.now) {
					deliverable++
				}
				if opens := v.controls[m.group].opens; opens > v.now && (v.due == 0 || opens < v.due) {
					v.due = opens
				}
				at = v.expires(m)
			case m.lo > v.now:
				delayed++
				at = m.hi
			default: // it may be ready already, and nothing is due
				unsure++
			}
		case unacked:
			held++
			at = m.deadline
			if at <= v.now {
				fail("I12", "queue %d: message %d is unacked until %d, now is %d", v.id, m.number, at, v.now)
			}
		case dying:
			dead++
		case ended:
		}
		if at != 0 && (v.due == 0 || at < v.due) {
			v.due = at
		}
		if m.state == dying && !m.ordered {
			fail("I10", "queue %d: message %d is dead, and nobody is told to move it", v.id, m.number)
		}
	}
	if (deliverable > 0 || v.lapsed) && !v.atUnackedLimit() {
		for i := range v.consumers {
			if c := &v.consumers[i]; c.outstanding < c.prefetch && v.serves(c.id) {
				fail("I21", "queue %d: %d messages are ready and consumer %x has room", v.id, deliverable, c.id)
			}
		}
	}
	v.heldUp = v.heldUp || v.lapsed
	v.windowsFilled()
	v.elected()
	v.lapsed = false
	v.count.Ready = ready
	v.count.Delayed = delayed + unsure
	v.count.Unacked = held
	v.count.Dying = dead
	if v.ended > 16 && v.ended > len(v.copies)/2 {
		v.copies = slices.DeleteFunc(v.copies, func(m message) bool { return m.state == ended })
		v.ended = 0
	}
}

// lapse expires m, which has the TTL NoWait and was not delivered. Unless its group is the reason, no consumer may have room.
func (o *observer) lapse(v *view, m *message) {
	v.lapsed = v.lapsed || !v.mayBeBlocked(m, v.now)
	o.die(v, m, Expired)
}

// atUnackedLimit reports whether v has reached its limit of unacked messages.
func (v *view) atUnackedLimit() bool {
	n := 0
	for i := range v.consumers {
		n += v.consumers[i].outstanding
	}
	return v.spec.Most > 0 && n >= v.spec.Most
}

// present yields the copies that have not ended, in the order of their arrival.
func (v *view) present(yield func(*message) bool) {
	for i := range v.copies {
		if m := &v.copies[i]; m.state != ended && !yield(m) {
			return
		}
	}
}

// readyAt yields the copies that are surely ready at now.
func (v *view) readyAt(now int64) iter.Seq[*message] {
	return func(yield func(*message) bool) {
		v.present(func(m *message) bool { return m.state != waiting || m.hi > now || yield(m) })
	}
}

// find returns the first copy that has not ended and that match accepts, or nil.
func (v *view) find(match func(*message) bool) *message {
	for m := range v.present {
		if match(m) {
			return m
		}
	}
	return nil
}

// numbered returns the copy with that sequence number, or nil if it has ended.
func (v *view) numbered(seq uint64) *message {
	return v.find(func(m *message) bool { return m.seq == seq })
}

// agree compares the counters of v with those that the system shows.
func (o *observer) agree(v *view, sys System) {
	got, ok := sys.Counts(v.id)
	if !ok {
		fail("I23", "queue %d is not there", v.id)
	}
	if got == v.count {
		return
	}
	want := v.count
	for i := range v.copies { // some may be ready or delayed: only the system knows the backoff after jitter
		if m := &v.copies[i]; m.state == waiting && m.lo <= v.now && m.hi > v.now && got.Ready > want.Ready {
			want.Ready++
			want.Delayed--
		}
	}
	if got != want {
		fail("I16", "queue %d counts\n\t%+v, want\n\t%+v", v.id, got, want)
	}
}

// timed checks that the timer is set no later than the next thing that is due.
func (o *observer) timed(wake int64) {
	for _, v := range o.order {
		if v.due != 0 && (wake == 0 || wake > v.due) {
			fail("I12", "queue %d: something is due at %d, now is %d, the timer is set to %d", v.id, v.due, o.now, wake)
		}
	}
}

// empty checks that no queue holds a message and no command in the log is still referred to.
func (o *observer) empty() {
	for _, v := range o.order {
		for m := range v.present {
			fail("I21", "queue %d: message %d is still there, in state %d", v.id, m.number, m.state)
		}
		c := &v.count
		if gone := c.Acked + c.Discarded + c.Moved + c.Purged + c.Cancelled + c.Replayed; c.Enqueued != gone {
			fail("I16", "queue %d: %d messages came, %d went", v.id, c.Enqueued, gone)
		}
	}
	for ref := range o.refs {
		if o.refs[ref].held != 0 {
			fail("I16", "the command at %d is still kept %d times", ref, o.refs[ref].held)
		}
	}
}

// arrive puts a copy of a message into v.
func (o *observer) arrive(v *view, ref uint64, msg *Message, id, cycle uint64) {
	m := message{
		ref: ref, number: msg.Number, priority: msg.Priority, level: uint8(min(int(msg.Priority), v.spec.Levels-1)),
		arrived: o.now, start: o.now, ttl: msg.TTL, cycle: cycle, lo: o.now, hi: o.now, retries: msg.Retries, progress: msg.Progress,
		journal: msg.Journal, started: v.durable && msg.Journal.written(), id: id, storedID: id, group: msg.Group, storedGroup: msg.Group,
	}
	if msg.ReadyAt > o.now {
		m.lo = msg.ReadyAt
		m.hi = msg.ReadyAt
		m.start = msg.ReadyAt
	}
	v.count.Enqueued++
	m.seq = v.count.Enqueued
	v.copies = append(v.copies, m)
	r := o.reference(ref)
	r.live++
	r.number = msg.Number
}

// end removes m from v for good.
func (o *observer) end(v *view, m *message) {
	o.leave(v, m)
	m.state = ended
	v.ended++
	o.reference(m.ref).live--
}

// leave takes m from the consumer that holds it, if any.
func (o *observer) leave(v *view, m *message) {
	if m.state == unacked {
		v.member(m.consumer).outstanding--
	}
}

// die marks m as a dead letter in v, or ends it if v discards dead letters.
func (o *observer) die(v *view, m *message, why Reason) {
	v.count.Dead++
	if why == Expired {
		v.count.Expired++
	}
	if v.spec.Dead == DeadDropped || why == Expired && v.spec.Dead == DeadParked {
		v.count.Discarded++
		o.end(v, m)
		return
	}
	o.leave(v, m)
	m.state = dying
	m.reason = why
	m.ordered = false
}

// failed requeues m after a failure, with a backoff between lo and hi. If m is over the retry limit, it is dead-lettered instead.
func (o *observer) failed(v *view, m *message, lo, hi time.Duration) {
	m.failures++
	v.count.Failed++
	if limit := cmp.Or(m.retries, v.spec.Retries); limit != Unlimited && v.spec.Name != Parking && int(m.failures) > limit {
		o.die(v, m, Limit)
		return
	}
	o.requeue(v, m, lo, hi)
}

// requeue requeues m. It is ready again after a backoff between lo and hi.
func (o *observer) requeue(v *view, m *message, lo, hi time.Duration) {
	o.leave(v, m)
	m.state = waiting
	m.lo = o.now + int64(max(lo, 0))
	m.hi = o.now + int64(max(hi, 0))
	if m.hi <= o.now {
		v.now = o.now
		o.expireDue(v, m)
	}
}

// pause returns the shortest and the longest backoff that the queue's retry policy allows for m after its next failure.
func (v *view) pause(m *message) (lo, hi time.Duration) {
	r, n := &v.spec.Retry, int(m.failures)+1
	d := r.Min
	if r.Listed > 0 {
		d = r.Pauses[min(n, r.Listed)-1]
	} else {
		for i := 1; i < n && d < r.Max; i++ {
			d = min(d*time.Duration(r.Percent)/100, r.Max)
		}
	}
	share := d * time.Duration(r.Jitter) / 100
	return d - share, d + share
}

func (v *view) member(id uint64) *member {
	for i := range v.consumers {
		if v.consumers[i].id == id {
			return &v.consumers[i]
		}
	}
	return nil
}

// delivery returns the unacked message that the consumer holds under that tag, or nil.
func (v *view) delivery(consumer, tag uint64) *message {
	return v.find(func(m *message) bool { return m.state == unacked && m.consumer == consumer && m.tag == tag })
}

// copyOf returns the message of v that refers to ref and has not ended, or nil.
func (v *view) copyOf(ref uint64) *message {
	return v.find(func(m *message) bool { return m.ref == ref })
}

// withdraw checks the effect that requeues a delivery at its ack deadline.
func (o *observer) withdraw(e *Effect) {
	v := o.alive(e)
	m := v.delivery(e.Consumer, e.Tag)
	if m == nil {
		fail("I6", "queue %d withdraws tag %d of consumer %x, which is not unacked", e.Queue, e.Tag, e.Consumer)
	}
	if m.deadline > o.now {
		fail("I12", "queue %d: message %d is unacked until %d, and withdrawn at %d", v.id, m.number, m.deadline, o.now)
	}
	if !v.touched {
		fail("I12", "queue %d requeues a delivery, and had nothing to do with the command", v.id)
	}
	v.count.TimedOut++
	lo, hi := v.pause(m)
	o.failed(v, m, lo, hi)
}

// forward checks the effect that requests the move of a dead letter.
func (o *observer) forward(e *Effect) {
	v := o.alive(e)
	m := v.copyOf(e.Ref)
	if m == nil {
		fail("I10", "queue %d: the order to move what lies at %d, which is not there", v.id, e.Ref)
	}
	if m.state == waiting && m.hi <= v.now && v.touched && v.life(m) == NoWait { // the effect comes before finish has expired the message
		o.lapse(v, m)
	}
	if m.state != dying || m.ordered {
		fail("I10", "queue %d: the order to move message %d, which is in state %d", v.id, m.number, m.state)
	}
	m.ordered = true
	if e.Seq != m.seq || e.Reason != m.reason || e.Failures != m.failures || e.At != o.now {
		fail("I10", "queue %d: message %d died of reason %d at %d after %d failures, the order says %+v",
			v.id, m.number, m.reason, o.now, m.failures, *e)
	}
	if m.reason == Rejected {
		m.cycle = 0
	} else {
		m.cycle |= cycleBit(v.spec.Name)
	}
}

// cycleBit returns the bit of a queue in message.cycle.
func cycleBit(name string) uint64 {
	h := uint64(0)
	for _, c := range []byte(name) {
		h = h*31 + uint64(c)
	}
	return 1 << (h % 64)
}

// destinations returns the ids of the queues that a dead letter of v must go to.
func (o *observer) destinations(v *view, m *message) (dst []uint64) {
	cycle := false
	for _, t := range o.order {
		if v.spec.Dead == DeadDirect && t.spec.Name == v.spec.DeadTo || v.spec.Dead == DeadFan && t.spec.Joined {
			if m.cycle&cycleBit(t.spec.Name) != 0 {
				cycle = true
				continue
			}
			dst = append(dst, t.id)
		}
	}
	if len(dst) == 0 || cycle {
		dst = append(dst, 1)
	}
	return dst
}

// deliver checks a delivery. If taken is set, the consumer asked for the message, and its prefetch does not matter.
func (o *observer) deliver(e *Effect, taken bool) {
	v := o.alive(e)
	m := v.copyOf(e.Ref)
	if m == nil {
		fail("I5", "queue %d delivers what lies at %d, which has ended or never came", v.id, e.Ref)
	}
	c := v.member(e.Consumer)
	switch {
	case c == nil:
		fail("I6", "queue %d delivers message %d to consumer %x, which is not attached", v.id, m.number, e.Consumer)
	case !v.serves(c.id):
		fail("I26", "queue %d delivers message %d to consumer %x, the active one is %x", v.id, m.number, c.id, v.active)
	case !v.touched:
		fail("I12", "queue %d delivers message %d, and had nothing to do with the command", v.id, m.number)
	case m.state == unacked:
		fail("I6", "queue %d delivers message %d to consumer %x, while %x holds it", v.id, m.number, c.id, m.consumer)
	case m.state == dying:
		fail("I5", "queue %d delivers message %d, which is dead", v.id, m.number)
	case m.lo > v.now:
		fail("I12", "queue %d delivers message %d at %d, before %d", v.id, m.number, v.now, m.lo)
	case e.Deliveries != m.deliveries+1 || e.Failures != m.failures:
		fail("I7", "queue %d delivers message %d as delivery %d with %d failures, want %d with %d",
			v.id, m.number, e.Deliveries, e.Failures, m.deliveries+1, m.failures)
	case e.Tag != c.lastTag+1:
		fail("I13", "queue %d delivers tag %d to consumer %x after %d", v.id, e.Tag, c.id, c.lastTag)
	case e.Arrived != m.arrived:
		fail("I4", "queue %d: message %d came at %d, the delivery says %d", v.id, m.number, m.arrived, e.Arrived)
	case e.At != v.now+int64(v.spec.Deadline):
		fail("I12", "queue %d delivers message %d at %d until %d, the deadline is %v", v.id, m.number, v.now, e.At, v.spec.Deadline)
	case e.Progress != m.progress:
		fail("I24", "queue %d delivers message %d with the progress %d, want %d", v.id, m.number, e.Progress, m.progress)
	case e.Journal != m.journal:
		fail("I28", "queue %d delivers message %d with the journal %v, want %v", v.id, m.number, e.Journal, m.journal)
	case v.atUnackedLimit():
		fail("I25", "queue %d delivers message %d, and has %d unacked", v.id, m.number, v.spec.Most)
	case !taken && !c.hasRoom():
		fail("I11", "queue %d: consumer %x holds %d of %d and is sent message %d", v.id, c.id, c.outstanding, c.prefetch, m.number)
	}
	o.ranked(v, m)
	v.charge(m)
	if !taken {
		v.mayWait(e, c, m)
		v.balanced(c)
	}
	m.state = unacked
	m.consumer = c.id
	m.tag = e.Tag
	m.slot = e.Slot
	m.deadline = e.At
	m.deliveries++
	v.count.Delivered++
	c.outstanding++
	c.lastTag++
	v.turn++
	c.turn = v.turn
}

// ranked checks that m is the next message to deliver. No message of a higher level may be ready, and none of the same level that
// arrived earlier. A message group is served in order of arrival, whatever the levels.
func (o *observer) ranked(v *view, m *message) {
	for x := range v.readyAt(v.now) {
		if x.group != 0 && x.group == m.group && x.seq < m.seq {
			fail("I8", "queue %d delivers message %d before %d of its group, which came before it", v.id, m.number, x.number)
		}
		if x.group != 0 {
			continue
		}
		if x.level > m.level {
			fail("I9", "queue %d delivers message %d of level %d before %d of level %d", v.id, m.number, m.level, x.number, x.level)
		}
		if m.group == 0 && x.level == m.level && x.seq < m.seq {
			fail("I8", "queue %d delivers message %d before %d, which came before it", v.id, m.number, x.number)
		}
	}
}

// balanced checks that c is the next consumer to serve. Of the consumers with room, that is the one with the fewest unacked messages; among
// equals, the one that was served longest ago.
func (v *view) balanced(c *member) {
	for i := range v.consumers {
		x := &v.consumers[i]
		if x == c || !x.hasRoom() || !v.serves(x.id) || x.busy() && !c.busy() {
			continue
		}
		if c.busy() && !x.busy() {
			fail("I27", "queue %d fills the window of consumer %x, while %x has a free handler", v.id, c.id, x.id)
		}
		if x.outstanding < c.outstanding || x.outstanding == c.outstanding && x.turn < c.turn {
			fail("I11", "queue %d serves consumer %x with %d unacked, %x has %d and waits", v.id, c.id, c.outstanding, x.id, x.outstanding)
		}
	}
}

// ordered checks the effects at a start. They must request the move of each dead letter again, and nothing else.
func (o *observer) ordered(out *Outcome) {
	n, dead := len(out.Effects), 0
	for i := range out.Effects {
		e := &out.Effects[i]
		if e.Kind != Forward {
			fail("I10", "effect %+v at a start", *e)
		}
		v := o.alive(e)
		if m := v.copyOf(e.Ref); m == nil || m.state != dying || m.reason != e.Reason || m.failures != e.Failures || m.seq != e.Seq {
			fail("I10", "queue %d: the order %+v at a start, for what is not dead", v.id, *e)
		}
	}
	for _, v := range o.order {
		dead += v.count.Dying
	}
	if n != dead {
		fail("I10", "%d moves are ordered at a start, %d messages are dead", n, dead)
	}
}
