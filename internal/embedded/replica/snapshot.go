package replica

import (
	"io"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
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
	r.replaceLocked(m)
	r.copyClockLocked()
	r.weighNothingLocked()
	r.weighLocked(m.MemoryChange())
	r.reportEndingLocked()
	if m.Role.Declares() {
		r.env.On.Declared(m.Topology)
	}
	r.noteChangesLocked(nil)
	if !r.IsGuest() {
		r.resyncLocked()
	}
	r.checkWatchesLocked(true)
	r.checkConditionsLocked()
	return nil
}

// replaceLocked drops the machine for another.
func (r *Replica) replaceLocked(m *machine.Machine) {
	r.collectLocked(r.m.Order)
	m.ForgetActivity()
	r.dropDraftLocked()
	r.m = m
	r.index = 0
	r.kept = 0
	for _, c := range r.cuts {
		c.broken = true
	}
	r.announceLocked()
}

// resyncLocked brings the consumers of this node in line with a snapshot that has replaced the state. The snapshot may have skipped
// commands that delivered or requeued messages.
func (r *Replica) resyncLocked() {
	for id, c := range r.consumers {
		q := r.m.Queues[c.queue.ID]
		if q == nil {
			r.missQueueLocked(c)
		}
		if q == nil || !id.OfNode() || c.prefetch.Load() == 0 { // a Get takes its message from the answer
			continue
		}
		if h, attached := holdingOf(q, id); attached { // otherwise the attach is still to come, or the session is over
			r.resyncConsumerLocked(c, &h, r.m.Ahead, r.m.Now)
		}
	}
	r.wakeTouchedLocked()
	r.admitAllLocked()
	r.notifyIdleLocked()
}

func (r *Replica) resyncConsumerLocked(c *Consumer, h *holding, ahead, now model.Instant) {
	held := make(map[uint64]bool, len(h.held))
	for i := range h.held {
		held[h.held[i].Tag] = true
	}
	if h.epoch != 0 {
		c.epoch.Store(h.epoch)
	}
	c.push()
	c.endUnseenHoldsLocked(h.holds)
	if r.IsGuest() {
		c.visitor.upTo = c.lastTag
		c.visitor.alive = held
	}
	c.keepOnly(held)
	for i := range h.held {
		if h.held[i].Tag > c.lastTag {
			r.deliverLocked(c, &h.held[i], ahead, now)
		}
	}
	c.wake()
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
func (c *Consumer) endUnseenHoldsLocked(holds []uint64) {
	for _, tag := range holds {
		c.mu.Lock()
		_, buffered := c.findLocked(tag)
		c.mu.Unlock()
		if buffered || tag > c.lastTag {
			c.endHoldLater(tag)
		}
	}
}
