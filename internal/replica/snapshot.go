package replica

import (
	"io"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

func (r *Replica) Snapshot() (io.WriterTo, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.View(), nil
}

func (r *Replica) Restore(bodies engine.Bodies, from io.Reader) error {
	input, err := wire.ReaderOf(from)
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	m, err := machine.ReadMachine(input, func(ref engine.Ref) { bodies.Keep(ref, 1) })
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if m.Role != r.m.Role {
		return errtext.Errorf("restore: shard %d: the data was written with another placement of queues", r.Number)
	}
	r.collectLocked(r.m.Order)
	m.ForgetActivity()
	r.dropDraftLocked()
	r.m, r.index, r.kept = m, 0, 0
	for _, c := range r.cuts {
		c.broken = true
	}
	r.announceLocked()
	r.copyClockLocked()
	r.weighNothingLocked()
	r.weighLocked(m.Weigh())
	r.reportEndingLocked()
	if m.Role.Declares() {
		r.env.On.Declared(m.Topology)
	}
	r.noteChangesLocked(nil)
	r.resyncLocked()
	r.checkWatchesLocked(true)
	return nil
}

// resyncLocked brings the consumers of this node in line with a snapshot that has replaced the state. The snapshot may have skipped
// commands that delivered or requeued messages.
func (r *Replica) resyncLocked() {
	for id, c := range r.consumers {
		q := r.m.Queues[c.queue.ID]
		if q == nil {
			r.endLocked(c, engine.ErrQueueGone)
		}
		if q == nil || !id.OfNode() || c.prefetch == 0 { // a Get takes its message from the answer
			continue
		}
		var attached bool
		if r.out, attached = q.Held(id, 0, r.out[:0]); !attached {
			continue // the attach is still to come, or the session is over
		}
		held := make(map[uint64]bool, len(r.out))
		for i := range r.out {
			held[r.out[i].Tag] = true
		}
		if epoch := q.EpochOf(id); epoch != 0 {
			c.epoch.Store(epoch)
		}
		c.push()
		r.endUnseenHoldsLocked(q, c)
		c.keepOnly(held)
		for i := range r.out {
			if r.out[i].Tag > c.lastTag {
				r.deliverLocked(c, &r.out[i])
			}
		}
	}
	r.wakeTouchedLocked()
	r.admitAllLocked()
	r.notifyIdleLocked()
}

// keepOnly drops the buffered deliveries whose tags are not in held, since they were requeued.
func (c *Consumer) keepOnly(held map[uint64]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buffer = slices.DeleteFunc(c.buffer[c.first:], func(d backend.Delivery) bool { return !held[d.Tag] })
	c.first = 0
	c.notify(backend.Withdrew)
	for tag := range held {
		if tag >= c.leaving {
			return
		}
	}
	c.leaving = 0 // these deliveries are back in the queue
}

// endUnseenHoldsLocked ends the holds on message groups that no handler will end, because the snapshot has skipped the cancellation or the
// whole delivery.
func (r *Replica) endUnseenHoldsLocked(q *machine.Queue, c *Consumer) {
	for _, tag := range q.HoldsOf(c.id) {
		c.mu.Lock()
		_, buffered := c.findLocked(tag)
		c.mu.Unlock()
		if buffered || tag > c.lastTag {
			c.endHoldLater(tag)
		}
	}
}
