package bourse

import (
	"slices"
	"sync"
	"time"
)

// defaultRuntime is the default of WorkOptions.Timeout with AutoExtend.
const defaultRuntime = 24 * time.Hour

// extender extends the deadlines of a Work's deliveries, with WorkOptions.AutoExtend: those of running handlers, and
// those that wait for one. It has one timer and no goroutine, however many deliveries there are.
//
// It looks at them six times in a deadline, and extends those of which a third has passed by a whole deadline. So a
// handler that returns before that costs nothing in the log. If an extension fails, on a full disk for example, there
// is time for two more. Without AutoExtend it does nothing.
type extender struct {
	sub  *consumer // fixed, as auto is
	auto bool      // WorkOptions.AutoExtend

	mu      sync.Mutex // guards below; leaf lock
	running []*extendable
	stop    func() bool // stops the timer
	next    instant     // when it fires
	over    bool
}

// extendable is a delivery whose handler runs.
type extendable struct {
	d     *Delivery
	limit *timeLimit // of the handler; when its time is over the delivery is no longer extended
	place int        // in extender.running
}

func newExtender(sub *consumer, auto bool) *extender {
	x := &extender{sub: sub, auto: auto}
	x.mu.Lock()
	defer x.mu.Unlock()
	if auto {
		x.setLocked(x.pause())
	}
	return x
}

// begin adds d, whose handler starts with limit.
func (x *extender) begin(limit *timeLimit, d *Delivery) *extendable {
	if !x.auto {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	e := &extendable{d: d, limit: limit, place: len(x.running)}
	x.running = append(x.running, e)
	// Half of the deadline is left at the next look, unless an Update has shortened AckDeadline since the last one.
	now := x.sub.b.now()
	if half := (instant(d.loan.deadline.Load()) - now) / 2; x.next > now+half && x.stop() {
		x.setLocked(time.Duration(half))
	}
	return e
}

// end removes a delivery whose handler has returned. An extension that is under way goes on.
func (x *extender) end(e *extendable) {
	if !x.auto {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	last := len(x.running) - 1
	x.running[e.place] = x.running[last]
	x.running[e.place].place = e.place
	x.running[last] = nil
	x.running = x.running[:last]
}

// close ends the extensions, also for handlers that still run.
func (x *extender) close() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.over = true
	if x.stop != nil {
		x.stop()
	}
}

// least is the shortest time between two looks.
const least = time.Millisecond

func (x *extender) setLocked(pause time.Duration) {
	if x.over {
		return
	}
	pause = max(pause, least)
	x.next = x.sub.b.now() + instant(pause)
	x.stop = x.sub.b.clock.AfterFunc(pause, x.look)
}

// deadline is Queue.AckDeadline as it is now.
func (x *extender) deadline() time.Duration {
	if def, ok := x.sub.b.topology.Load().QueueByID(x.sub.queue.ID); ok {
		return def.AckDeadline
	}
	return x.sub.queue.AckDeadline // the queue was deleted, and the Work ends
}

// pause is the time from one look to the next.
func (x *extender) pause() time.Duration { return x.deadline() / 6 }

// look extends what is due and sets the next timer. It runs on a goroutine of the clock.
func (x *extender) look() {
	by := x.deadline()
	x.extend(by, x.sub.b.now()+instant(by-by/3))
	x.mu.Lock()
	defer x.mu.Unlock()
	x.setLocked(x.pause())
}

// extend extends the deliveries whose deadline is at limit or before.
func (x *extender) extend(by time.Duration, limit instant) {
	x.mu.Lock()
	running := slices.Clone(x.running)
	x.mu.Unlock()
	for _, e := range running {
		// An error means that the delivery is over, or that the next look must try again.
		switch {
		case e.limit.late() || instant(e.d.loan.deadline.Load()) > limit:
		case e.d.loan.takenBack().removed(): // its handler still runs, and may hold a group
			_ = e.d.proposeExtension(by)
		default:
			_ = e.d.extend(by)
		}
	}
	x.sub.extendWaiting(by, limit)
}

// outlast extends d, without AutoExtend, if its handler would have too little time to clean up after the timeout of
// limit. Otherwise the message would be redelivered while the handler still runs, and its result would not count.
func (x *extender) outlast(d *Delivery, limit *timeLimit) {
	b, whole := x.sub.b, x.deadline()
	left := min(limit.most.Sub(b.clock.Time()), MaxAckDeadline)
	has := time.Duration(instant(d.loan.deadline.Load()) - b.now())
	if has >= left+max(whole/3, returnTime) {
		return
	}
	by := left + max(whole, returnTime)
	switch err := d.extend(min(by, MaxAckDeadline)); {
	case err == nil && by <= MaxAckDeadline, d.loan.known() != nil:
		return
	case err == nil: // one extension cannot reach that far
		has = MaxAckDeadline
	default:
		b.log.Warn("a delivery cannot be extended, so its handler may end before its timeout", "queue", x.sub.queue.Name, "err", err)
	}
	if has > returnTime {
		limit.later(has/2, func() { x.outlast(d, limit) })
	}
}

// extendWaiting extends the deliveries in the buffer whose deadline is at limit or before.
func (s *consumer) extendWaiting(by time.Duration, limit instant) {
	if j := s.merged.Load(); j != nil {
		j.part.extendWaiting(by, limit)
	}
	s.mu.Lock()
	var due []lent
	for _, l := range s.buffer[s.first:] {
		if l.deadline <= limit {
			due = append(due, l)
		}
	}
	s.mu.Unlock()
	for i := range due {
		e := extending{loan: &settlement{sub: s, tag: due[i].tag, slot: due[i].slot}, by: by}
		if s.shard.log.Propose(&e) != nil {
			return
		}
		s.mu.Lock()
		if at, found := slices.BinarySearchFunc(s.buffer[s.first:], due[i].tag, lent.compareTag); found {
			s.buffer[s.first+at].extend(e.until, instant(by))
		}
		s.mu.Unlock()
	}
}
