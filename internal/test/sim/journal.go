package sim

import "time"

// This file has the durable jobs, and checks invariants I28 and I29.

// Journal is the journal of a message, by the number of each name.
type Journal [3]struct {
	Entry Entry
	Value byte // of Stepped and Received
	Early byte // the value of a signal that no wait has taken; 0: none
}

// Entry is what a journal has under a name.
type Entry byte

// Kinds of entries. A Record asks for Stepped, Sleeping or Awaiting.
const (
	NoEntry Entry = iota
	Stepped
	Sleeping
	Slept
	Awaiting
	Received
	TimedOut
)

// pending returns the name for which the job is suspended, or -1.
func (j *Journal) pending() int {
	for name := range j {
		if e := j[name].Entry; e == Sleeping || e == Awaiting {
			return name
		}
	}
	return -1
}

func (j *Journal) written() bool {
	for name := range j {
		if j[name].Entry != NoEntry {
			return true
		}
	}
	return false
}

// generatedIDs is added to the number of a message without a Key, to give its id.
const generatedIDs = 1 << 32

func (m *Message) id() uint64 {
	if m.Key != 0 {
		return m.Key
	}
	return generatedIDs + m.Number
}

// record turns the settlement c into a write to the journal of its delivery.
func (w *Runner) record(a *actor, c *Command) {
	c.Kind = Record
	c.Name = w.rng.IntN(len(Journal{}))
	c.Entry = [...]Entry{Stepped, Sleeping, Awaiting, Awaiting}[w.rng.IntN(4)]
	if c.Entry == Stepped {
		c.Value = byte(1 + w.rng.IntN(9))
	} else {
		c.Pause = time.Duration(w.rng.IntN(5)) * 700 * millisecond
	}
	if w.submit(c) && w.out.Code == OK && (w.out.Entry == Sleeping || w.out.Entry == Awaiting) {
		a.lose(c.Tag)
		w.report.Suspended++
	}
}

// signal sends a signal to a message of a queue, and prefers one that is suspended.
func (w *Runner) signal() {
	v := w.queue()
	c := Command{Kind: Signal, At: w.at(), Queue: w.orAnyQueue(v.id), Name: w.rng.IntN(len(Journal{})), Value: byte(1 + w.rng.IntN(2))}
	c.Message.Key = 1
	m := v.find(func(m *message) bool { return m.journal.pending() >= 0 && !w.oneIn(3) })
	if m != nil && !w.oneIn(4) {
		c.Name = m.journal.pending()
		if w.oneIn(3) { // at the moment of the timeout, and before its tick
			w.clock = max(w.clock, m.hi)
			c.At = w.clock
		}
	} else if len(v.copies) > 0 {
		m = &v.copies[w.rng.IntN(len(v.copies))]
	}
	if m != nil && m.id < generatedIDs {
		c.Message.Key = m.id
	} else if m != nil {
		c.Message = Message{Number: m.id - generatedIDs}
	}
	if w.submit(&c) && w.out.Code == OK {
		w.report.Signalled++
	}
}

func (o *observer) record(v *view, c *Command, out *Outcome) {
	m := v.delivery(c.Consumer, c.Tag)
	if m == nil || m.slot != c.Slot {
		answered(c, out, Stale)
		return
	}
	e := &m.journal[c.Name]
	had := e.Entry
	switch {
	case had != NoEntry:
	case c.Entry == Awaiting && e.Early != 0:
		e.Entry = Received
		e.Value = e.Early
		e.Early = 0
	case c.Entry == Awaiting && !v.spec.Tracked:
		answered(c, out, Refused)
		return
	case c.Entry == Awaiting && c.Pause == 0:
		e.Entry = TimedOut
	case c.Entry == Sleeping && c.Pause == 0:
		e.Entry = Slept
	default:
		e.Entry = c.Entry
		e.Value = c.Value
	}
	answered(c, out, OK)
	if out.Entry != e.Entry || out.Value != e.Value {
		fail("I28", "queue %d: message %d has recorded %d with the value %d, want %+v", v.id, m.number, out.Entry, out.Value, *e)
	}
	if had == NoEntry {
		v.durable = true
		m.started = true
		m.failures = 0
	}
	if m.journal.pending() >= 0 {
		v.count.Released++
		o.requeue(v, m, c.Pause, c.Pause)
	}
}

func (o *observer) signal(v *view, c *Command, out *Outcome) {
	var m *message
	for x := range v.present {
		if x.id == c.Message.id() && v.spec.Tracked {
			m = x
		}
	}
	if m == nil {
		if out.Code != Busy { // the observer does not remember which of the messages that have left are dead
			answered(c, out, Absent)
		}
		return
	}
	if m.state == dying || m.journal.written() && !m.started {
		answered(c, out, Busy)
		return
	}
	m.wakeIfDue(o.now)
	switch e := &m.journal[c.Name]; {
	case e.Entry == TimedOut:
		answered(c, out, Stale)
	case e.Entry == Received && e.Value != c.Value, e.Early != 0 && e.Early != c.Value:
		answered(c, out, Conflict)
	case e.Entry == Awaiting:
		answered(c, out, OK)
		e.Entry = Received
		e.Value = c.Value
		m.lo = o.now
		m.hi = o.now
	case e.Entry == Received:
		answered(c, out, OK)
	default:
		answered(c, out, OK)
		e.Early = c.Value
	}
}

// wakeIfDue ends the sleep or the wait of m if its time is over.
func (m *message) wakeIfDue(now int64) {
	name := m.journal.pending()
	if name < 0 || m.hi > now {
		return
	}
	if e := &m.journal[name]; e.Entry == Sleeping {
		e.Entry = Slept
	} else {
		e.Entry = TimedOut
	}
}

func (m *message) awaits() bool {
	name := m.journal.pending()
	return name >= 0 && m.journal[name].Entry == Awaiting
}
