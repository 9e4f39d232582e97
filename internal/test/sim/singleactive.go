package sim

// This file checks invariant I26, for queues with a single active consumer.

// serves reports whether v may deliver to the consumer.
func (v *view) serves(id uint64) bool { return !v.spec.Single || v.active == id }

// activated checks the effect that makes a consumer the active one.
func (o *observer) activated(e *Effect) {
	v := o.alive(e)
	c := v.member(e.Consumer)
	switch {
	case !v.spec.Single || !v.touched:
		fail("I26", "queue %d says that consumer %x is active", v.id, e.Consumer)
	case c == nil || c.pull || c.prefetch == 0:
		fail("I26", "queue %d: consumer %x becomes active, and is gone or wants nothing", v.id, e.Consumer)
	case v.active != 0:
		fail("I26", "queue %d: consumer %x becomes active while %x is", v.id, c.id, v.active)
	}
	for m := range v.present {
		if m.state == unacked {
			fail("I26", "queue %d: consumer %x becomes active while %x holds message %d", v.id, c.id, m.consumer, m.number)
		}
	}
	v.active = c.id
	if best := v.candidate(); best != c {
		fail("I26", "queue %d: consumer %x becomes active, and %x was before it", v.id, c.id, best.id)
	}
}

// candidate returns the consumer that should be active, or nil. Of the consumers that want messages it is the one with the highest
// rank; among equals, the one that attached first.
func (v *view) candidate() (best *member) {
	for i := range v.consumers {
		if c := &v.consumers[i]; !c.pull && c.prefetch > 0 && (best == nil || c.rank > best.rank) {
			best = c
		}
	}
	return best
}

// elected checks, after a command, that a consumer is active if any can be.
func (v *view) elected() {
	if v.spec.Single && v.active == 0 && v.candidate() != nil {
		fail("I26", "queue %d: nobody is active, and consumer %x waits for messages", v.id, v.candidate().id)
	}
}

// recordEpoch records an epoch that the system has announced. From then on the epoch must be durable: no crash may undo it.
func (w *Runner) recordEpoch(e *Effect) {
	name := w.obs.queue(e.Queue).spec.Name
	if before := w.epochs[name]; e.Seq <= before {
		fail("I26", "queue %d, %q: epoch %x after %x", e.Queue, name, e.Seq, before)
	}
	w.epochs[name] = e.Seq
}

// needsSync reports whether an attach to the queue or a detach from it must wait until it is durable. That is so with a single active
// consumer, because either command may change which consumer is active.
func (w *Runner) needsSync(queue uint64) bool {
	v := w.obs.queue(queue)
	return v != nil && v.spec.Single
}
