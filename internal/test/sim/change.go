package sim

// change proposes a change to one message of a queue, as an operator would. Mostly the message exists.
func (w *Runner) change() {
	v := w.queue()
	c := Command{Kind: Change, At: w.at(), Queue: v.id, Change: ChangeKind(w.rng.IntN(5)), Seq: uint64(w.rng.IntN(30))}
	if n := len(v.copies); n > 0 && !w.oneIn(10) {
		if m := &v.copies[w.rng.IntN(n)]; m.state != ended {
			c.Seq = m.seq
			c.Ref = m.ref
			c.Message.Retries = m.retries
			c.Message.Progress = m.progress
			c.Message.Journal = m.journal
		}
	}
	c.Queue = w.orAnyQueue(c.Queue)
	if c.Queue != v.id { // the other queue may have a copy of the message, with a journal that is not the one read above
		c.Ref = 0
	}
	switch c.Change {
	case Cancel, Promote:
	case Reprioritize:
		c.Message.Priority = uint8(w.rng.IntN(12))
	case Edit:
		w.message++
		c.Message.Number = w.message
	case Replay:
		if c.Ref == 0 || c.Message.Journal.pending() >= 0 {
			return // there is nothing to read, or the job is suspended
		}
		c.Targets = []uint64{w.queueID()}
		from := len(w.log)
		w.log = w.sys.Resend(w.log, &c, w.body(c.Ref))
		w.submitted(&c, from)
		return
	}
	w.submit(&c)
}

// changed checks a Change command. Whatever is due in its queue happens before the change. Deliveries that the change makes room for
// come after it.
func (o *observer) changed(ref uint64, c *Command, out *Outcome) {
	v := o.queue(c.Queue)
	if v == nil {
		return // observer.command has checked the answer
	}
	i := 0
	for i < len(out.Effects) && o.wasDue(v, &out.Effects[i]) {
		o.effect(&out.Effects[i])
		i++
	}
	if m := v.numbered(c.Seq); m == nil {
		answered(c, out, Absent)
	} else if o.changeOne(ref, v, m, c, out) {
		var e Effect
		if i < len(out.Effects) {
			e = out.Effects[i]
		}
		if e.Kind != Withdraw || e.Queue != v.id || e.Consumer != m.consumer || e.Tag != m.tag {
			fail("I6", "queue %d: message %d is cancelled, and consumer %x is not told", v.id, m.number, m.consumer)
		}
		i++
	}
	for ; i < len(out.Effects); i++ {
		o.effect(&out.Effects[i])
	}
}

// changeOne checks a change of m, and reports whether a consumer must be told.
func (o *observer) changeOne(ref uint64, v *view, m *message, c *Command, out *Outcome) (told bool) {
	switch {
	case c.Change == Cancel:
		answered(c, out, OK)
		told = m.state == unacked
		if m.state == dying {
			v.count.Discarded++
		} else {
			v.count.Cancelled++
		}
		o.end(v, m)
	case m.state != waiting:
		answered(c, out, Busy)
	case c.Change == Promote && m.awaits():
		if out.Code != Refused {
			fail("I29", "queue %d: message %d waits for a signal, and is promoted", v.id, m.number)
		}
	case c.Change == Promote:
		answered(c, out, OK)
		o.promote(v, m)
	case c.Change == Reprioritize:
		answered(c, out, OK)
		m.level = uint8(min(int(c.Message.Priority), v.spec.Levels-1))
	case m.ref != c.Ref:
		answered(c, out, Stale)
	case c.Change == Edit:
		answered(c, out, OK)
		o.reference(m.ref).live--
		r := o.reference(ref)
		r.live++
		r.number = c.Message.Number
		m.ref = ref
		m.number = c.Message.Number
		m.storedID = c.Message.id()
		m.storedGroup = 0
		m.priority = 0
		m.cycle = 0
	case m.journal != c.Message.Journal || m.journal.pending() >= 0:
		answered(c, out, Stale)
	case c.Change == Replay:
		o.replay(ref, v, m, c, out)
	}
	return told
}

// wasDue reports whether e results from something that was due in v before the command itself: a delivery past its deadline, a message that
// was dead-lettered for that or has expired, or a body that is no longer needed.
func (o *observer) wasDue(v *view, e *Effect) bool {
	switch {
	case e.Kind == Free:
		return true
	case e.Queue != v.id:
		return false
	case e.Kind == Withdraw:
		m := v.delivery(e.Consumer, e.Tag)
		return m != nil && m.deadline <= o.now
	case e.Kind == Forward:
		m := v.copyOf(e.Ref)
		return m != nil && m.state == dying && !m.ordered
	}
	return false
}

// promote ends the delay of m. Its TTL would have started at the end of the delay; now it starts at once.
func (o *observer) promote(v *view, m *message) {
	if m.hi <= v.now {
		return
	}
	if m.start > v.now || m.deliveries == 0 && m.start > m.arrived && v.life(m) == NoWait {
		m.start = v.now
	}
	m.lo = v.now
	m.hi = v.now
	m.wakeIfDue(v.now)
	o.expireDue(v, m)
}

// replay moves m to the end of another queue. If that queue does not exist, the message stays.
func (o *observer) replay(ref uint64, v *view, m *message, c *Command, out *Outcome) {
	target := o.queue(c.Targets[0])
	if target == nil {
		o.kept(c, out, 0, 0)
		return
	}
	msg := Message{Number: m.number, Priority: m.priority, Retries: m.retries, Progress: c.Message.Progress, Journal: m.journal}
	msg.Group = m.storedGroup
	id := m.storedID
	v.count.Replayed++
	o.end(v, m)
	target.touched = true
	target.now = o.now
	o.pass(target)
	o.arrive(target, ref, &msg, id, 0)
	o.kept(c, out, 1, 1)
}
