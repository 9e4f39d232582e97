package ledger

import (
	"cmp"
	"math"
	"slices"
)

// singleActive says which consumer of a queue with SingleActiveConsumer is served, and with which epoch. A consumer stays active until it
// is cancelled or detached. A detach requeues its messages, and the queue activates the next consumer before anything is delivered. All
// other consumers are on standby, and not eligible. Only an AMQP consumer of a quorum queue can lose its role in another way, see
// Challenger.
//
// The epoch rises with each change of the active consumer, across restarts and redeclarations of a queue with that name. Its upper half is
// the id of the queue, which rises with each declaration and is never reused. Its lower half counts the changes. When that count is
// exhausted, no consumer becomes active any more.
//
// An epoch that a program has seen must not be issued again after a crash. So the broker makes attach and detach commands, which may change
// the active consumer, durable before they are applied.
type singleActive struct {
	active *Consumer // nil: none
	count  uint32    // changes of the active consumer since the queue was declared
}

// EpochsLost is more than the number of epochs that a log can issue between two checkpoints. After a gap, epochs skip ahead by this much,
// so that none is issued twice.
const EpochsLost = 1 << 20

// Active returns the single active consumer, or nil.
func (r *ConsumerSet) Active() *Consumer { return r.single.active }

// EpochCount returns the lower half of the epoch.
func (r *ConsumerSet) EpochCount() uint32 { return r.single.count }

// RaiseEpochCount skips the epochs up to count, which may have been issued by commands that are lost.
func (r *ConsumerSet) RaiseEpochCount(count uint32) { r.single.count = max(r.single.count, count) }

// Activate makes c the active consumer, with the next epoch. A former one must have no unacked messages.
func (r *ConsumerSet) Activate(c *Consumer) {
	if former := r.single.active; former != nil {
		r.deactivate(former)
		former.standby = true
		r.Fix(former)
	}
	r.single.count++
	r.single.active = c
	c.standby = false
	r.Fix(c)
}

// IsOutranked reports whether the active consumer is an AMQP consumer, and another one may have a higher priority.
func (r *ConsumerSet) IsOutranked() bool {
	active := r.single.active
	return active != nil && active.priority < r.topPriority && active.id.OfAMQP()
}

// Challenger returns the AMQP consumer with the highest priority above that of the active one, or nil. IsOutranked must be true.
func (r *ConsumerSet) Challenger() (best *Consumer) {
	if r.single.count >= math.MaxUint32-EpochsLost {
		return nil
	}
	for _, c := range r.all {
		if c.id.OfAMQP() && !c.pull && c.prefetch > 0 && c.priority > cmp.Or(best, r.single.active).priority {
			best = c
		}
	}
	return best
}

// Candidate returns the consumer that would become the active one, or nil: the subscribed consumer with the highest priority, and among
// equals the one that attached first.
func (r *ConsumerSet) Candidate() (best *Consumer) {
	if r.single.count == math.MaxUint32 {
		return nil
	}
	for _, c := range r.all {
		if !c.pull && c.prefetch > 0 && (best == nil || c.priority > best.priority) {
			best = c
			if c.priority == r.topPriority {
				break
			}
		}
	}
	return best
}

// deactivate ends the active role of c, which was cancelled, or was detached or replaced and has no unacked messages left.
func (r *ConsumerSet) deactivate(c *Consumer) {
	if r.single.active == c {
		r.single.active = nil
		r.skipEpochs(c)
	}
}

// skipEpochs is called when c stops being the single active consumer. The end of a lease elects the next one by a tick, which has no fsync,
// so a power cut can undo an epoch that a program has seen. c is then unclaimed again, and has seen one more start.
func (r *ConsumerSet) skipEpochs(c *Consumer) {
	if a := &r.single; c.HasLease() {
		a.count += min(c.lease.starts, math.MaxUint32-a.count)
	}
}

// OnlyActiveHolds reports whether no subscribed consumer on standby has an unacked message.
func (r *ConsumerSet) OnlyActiveHolds() bool {
	return !slices.ContainsFunc(r.all, func(c *Consumer) bool { return c.standby && c.Receives() && c.outstanding > 0 })
}
