package sim

import "slices"

// command applies the direct changes of a command to the views, and checks the answer. It marks the queues whose time the command
// advances.
func (o *observer) command(ref uint64, c *Command, out *Outcome) {
	inQueue := func(check func(*view, *Command, *Outcome), missing Code) {
		if v := o.queue(c.Queue); v == nil {
			answered(c, out, missing)
		} else {
			v.touched = true
			check(v, c, out)
		}
	}
	switch c.Kind {
	case Publish:
		o.publish(ref, c, out)
	case Move:
		o.move(ref, c, out)
	case Tick, Open:
		o.everywhere(c, out)
	case Declare:
		o.declare(c, out)
	case Delete:
		o.delete(c, out)
	case Attach:
		inQueue(o.attach, Gone)
	case Lookahead:
		inQueue(o.lookahead, Gone)
	case Detach:
		answered(c, out, OK)
		inQueue(func(v *view, c *Command, _ *Outcome) { o.detach(v, c.Consumer, c.Lost) }, OK)
	case Settle:
		inQueue(o.settle, Gone)
	case Save:
		inQueue(o.save, Gone)
	case Record:
		inQueue(o.record, Gone)
	case Control:
		inQueue(o.control, Gone)
	case Signal:
		inQueue(o.signal, Gone)
	case AckUpTo:
		inQueue(o.ackUpTo, Gone)
	case Take:
		inQueue(o.take, Gone)
	case Purge:
		inQueue(o.purge, Gone)
	case Change:
		inQueue(func(*view, *Command, *Outcome) {}, Gone) // see calls changed once everything that is due has happened
	}
}

func answered(c *Command, out *Outcome, want Code) {
	if out.Code != want {
		fail("I13", "%v of queue %d, consumer %x, tag %d: answer %d, want %d", c.Kind, c.Queue, c.Consumer, c.Tag, out.Code, want)
	}
}

func counted(c *Command, out *Outcome, want uint64) {
	answered(c, out, Number)
	if out.Number != want {
		fail("I13", "%v of queue %d: %d, want %d", c.Kind, c.Queue, out.Number, want)
	}
}

// publish puts the message into all queues of its route that still exist; if none does, into none. A queue that took a message with the
// same id within its window does not take this one.
func (o *observer) publish(ref uint64, c *Command, out *Outcome) {
	kept, taken := 0, 0
	for _, id := range c.Targets {
		v := o.queue(id)
		if v == nil {
			continue
		}
		taken++
		v.touched = true
		if v.repeats(c.Message.Key, o.now) {
			v.count.Duplicates++
			continue
		}
		o.arrive(v, ref, &c.Message, c.Message.id(), 0)
		kept++
	}
	o.kept(c, out, kept, taken)
}

// kept checks that want queues hold the message. taken also counts the queues that had it before; if it is 0, the answer must be Gone.
func (o *observer) kept(c *Command, out *Outcome, want, taken int) {
	if out.Kept != want {
		fail("I22", "%v of message %d: kept in %d queues of %d", c.Kind, c.Message.Number, out.Kept, want)
	}
	if taken == 0 {
		answered(c, out, Gone)
		return
	}
	answered(c, out, OK)
}

// move puts a dead letter into its target queues and then ends it in its own. If it was moved before, nothing happens.
func (o *observer) move(ref uint64, c *Command, out *Outcome) {
	source := o.queue(c.Queue)
	var dead *message
	if source != nil {
		dead = source.numbered(c.Seq)
	}
	if dead == nil || dead.state != dying {
		if out.Kept != 0 {
			fail("I10", "a message of queue %d was moved twice", c.Queue)
		}
		answered(c, out, Stale)
		return
	}
	kept := 0
	msg := Message{Number: dead.number, Priority: dead.priority, Retries: dead.retries, Progress: dead.progress, Journal: dead.journal}
	msg.Group = dead.storedGroup
	for _, id := range c.Targets {
		if v := o.queue(id); v != nil {
			o.arrive(v, ref, &msg, dead.storedID, dead.cycle)
			v.touched = true
			kept++
		}
	}
	o.kept(c, out, kept, kept)
	if kept > 0 {
		source.count.Moved++
		source.count.Dying--
		o.end(source, source.numbered(c.Seq)) // dead may be an old pointer: arrive can reallocate copies if the queue is a target
	}
}

// everywhere checks a tick or the start of a session, which concern all queues.
func (o *observer) everywhere(c *Command, out *Outcome) {
	if c.Kind == Open {
		o.session++
		counted(c, out, o.session)
	} else {
		answered(c, out, OK)
	}
	for _, v := range o.order {
		v.touched = true
		for c.Kind == Open && len(v.consumers) > 0 {
			o.detach(v, v.consumers[0].id, c.Lost)
		}
	}
}

func (o *observer) attach(v *view, c *Command, out *Outcome) {
	if c.Consumer>>32 != o.session {
		answered(c, out, Stale)
		v.touched = false
		return
	}
	answered(c, out, OK)
	if have := v.member(c.Consumer); have != nil {
		have.prefetch = c.Prefetch
		have.window = 0
		return
	}
	v.consumers = append(v.consumers, member{id: c.Consumer, prefetch: c.Prefetch, pull: c.Prefetch == 0, rank: c.Rank})
}

// detach removes a consumer. Its unacked messages are requeued at once. If the consumer was lost, each of them counts as a failure.
func (o *observer) detach(v *view, id uint64, lost bool) {
	for m := range v.present {
		switch {
		case m.state != unacked || m.consumer != id:
		case lost:
			o.failed(v, m, 0, 0)
		default:
			v.count.Released++
			o.requeue(v, m, 0, 0)
		}
	}
	if v.active == id {
		v.active = 0
	}
	v.consumers = slices.DeleteFunc(v.consumers, func(c member) bool { return c.id == id })
}

func (o *observer) settle(v *view, c *Command, out *Outcome) {
	m := v.delivery(c.Consumer, c.Tag)
	if m == nil || m.slot != c.Slot {
		answered(c, out, Stale)
		return
	}
	answered(c, out, OK)
	switch c.Settlement {
	case Ack:
		v.count.Acked++
		o.end(v, m)
	case Nack:
		lo, hi := c.Pause, c.Pause
		if c.Pause < 0 {
			lo, hi = v.pause(m)
		}
		o.failed(v, m, lo, hi)
	case Reject:
		m.failures++
		v.count.Failed++
		o.die(v, m, Rejected)
	case Release:
		v.count.Released++
		o.requeue(v, m, c.Pause, c.Pause)
	case Extend:
		m.deadline = o.now + int64(c.Pause)
	}
}

func (*observer) save(v *view, c *Command, out *Outcome) {
	m := v.delivery(c.Consumer, c.Tag)
	if m == nil || m.slot != c.Slot {
		answered(c, out, Stale)
		return
	}
	answered(c, out, OK)
	m.progress = c.Message.Progress
}

func (o *observer) ackUpTo(v *view, c *Command, out *Outcome) {
	n := uint64(0)
	for m := range v.present {
		if m.state == unacked && m.consumer == c.Consumer && m.tag <= c.Tag {
			o.end(v, m)
			n++
		}
	}
	v.count.Acked += n
	counted(c, out, n)
}

// take checks the answer to a take: if a message is ready, there must be a delivery, which deliver checks later.
func (o *observer) take(v *view, c *Command, out *Outcome) {
	if v.member(c.Consumer) == nil {
		answered(c, out, Stale)
		return
	}
	unackedCount := 0 // overdue deliveries end first, and do not count
	for m := range v.present {
		if m.state == unacked && m.deadline > o.now {
			unackedCount++
		}
	}
	if v.spec.Single || v.spec.Most > 0 && unackedCount >= v.spec.Most {
		answered(c, out, Held)
		return
	}
	if out.Code != OK { // a message that is ready now should have been delivered
		if out.Code != Held || !v.mayHoldBack() {
			answered(c, out, Empty)
		}
		v.refused(o.now)
	}
}

// refused checks that no message of v is ready. A message that is just becoming due may still end before it is delivered.
func (v *view) refused(now int64) {
	for m := range v.readyAt(now) {
		if life := v.life(m); (life == 0 || life > 0 && m.start+int64(life) > now) && !v.mayBeBlocked(m, now) {
			fail("I21", "queue %d: message %d is ready, and is not given to who asks", v.id, m.number)
		}
	}
}

// purge drops all messages that are neither unacked nor dead letters. It does so before anything that is due at this moment happens.
func (o *observer) purge(v *view, c *Command, out *Outcome) {
	n := uint64(0)
	for m := range v.present {
		if m.state == waiting {
			o.end(v, m)
			n++
		}
	}
	v.count.Purged += n
	counted(c, out, n)
}

// declare must be refused if the queue exists with a different spec.
func (o *observer) declare(c *Command, out *Outcome) {
	have := o.named(c.Spec.Name)
	same := false
	if have != nil {
		spec := c.Spec
		spec.Joined = have.spec.Joined // a binding, which a later declaration may add
		same = spec == have.spec
	}
	switch {
	case have == nil:
		answered(c, out, OK)
		if out.Number <= o.lastID {
			fail("I23", "a new queue has the id %d, after %d", out.Number, o.lastID)
		}
		o.lastID = out.Number
		o.add(out.Number, c.Spec)
	case same:
		answered(c, out, OK)
		have.spec.Joined = have.spec.Joined || c.Spec.Joined
		if out.Number != have.id {
			fail("I23", "queue %d has the id %d after it was declared again", have.id, out.Number)
		}
	default:
		answered(c, out, Refused)
	}
}

// delete must be refused while one of its conditions does not hold. Afterwards the queue has no more effects, except that its consumers
// are told.
func (o *observer) delete(c *Command, out *Outcome) {
	v := o.named(c.Spec.Name)
	if v == nil {
		answered(c, out, OK)
		return
	}
	held, users := len(v.copies)-v.ended, 0
	for i := range v.consumers {
		if !v.consumers[i].pull {
			users++
		}
	}
	if c.Unused && users > 0 || c.Emptied && held > 0 {
		answered(c, out, Refused)
		return
	}
	answered(c, out, OK)
	told := 0
	for i := range out.Effects {
		if e := &out.Effects[i]; e.Kind == QueueGone {
			if e.Queue != v.id || v.member(e.Consumer) == nil {
				fail("I23", "consumer %x of queue %d is told of the end of queue %d", e.Consumer, e.Queue, v.id)
			}
			told++
		}
	}
	if told != len(v.consumers) {
		fail("I23", "queue %d is gone: %d of %d consumers are told", v.id, told, len(v.consumers))
	}
	for m := range v.present {
		o.end(v, m)
	}
	o.byID[v.id] = nil
	o.order = slices.DeleteFunc(o.order, func(x *view) bool { return x == v })
}
