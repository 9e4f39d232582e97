package replica

import (
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// Acks whose caller does not wait go into the log together, because a record for each would cost as much as the
// message. The first ack proposes a record with room for more, and later ones fill that room until the log writes it.
// So an ack is in the log no later than it would be alone, and before everything that was proposed after it. A consumer
// that acks and then publishes finds the room in the queue that the ack has made.

// acks are the unwritten acks of a subscription. The zero value is ready for use.
type acks struct {
	mu     sync.Mutex // guards below, and the records; leaf lock
	open   *ackRecord // proposed and not written yet; nil: none
	room   int        // bytes for acks in the next record
	idle   []*ackRecord
	fences uint64 // calls of fence
}

// fence puts later acks into the log behind all that was proposed so far.
func (a *acks) fence() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = nil
	a.fences++
}

func (a *acks) takeLocked(s *Consumer) *ackRecord {
	r := &ackRecord{sub: s}
	if n := len(a.idle); n > 0 {
		r, a.idle = a.idle[n-1], a.idle[:n-1]
	}
	r.uses++
	r.open, r.room, r.last, r.list = true, max(a.room, leastAckRoom), 0, r.list[:0]
	return r
}

func (a *acks) putLocked(r *ackRecord) {
	if len(a.idle) < idleAcks {
		a.idle = append(a.idle, r)
	}
}

const (
	leastAckRoom = 16 // any ack, and usually four, in no more log than a single one would take
	idleAcks     = 4
)

// ackRecord is the proposal of several acks.
type ackRecord struct {
	consuming
	sub  *Consumer
	uses uint64 // counts its uses; guarded by acks.mu, as are the fields below
	open bool   // it can still be filled
	room int
	last uint64 // tag of the ack before
	list []byte
}

// add puts an ack into the record, if there is room.
func (r *ackRecord) add(tag uint64, slot machine.SlotID) bool {
	n := len(r.list)
	if r.list = machine.AppendAck(r.list, tag, r.last, slot); len(r.list) > r.room {
		r.list = r.list[:n]
		return false
	}
	r.last = tag
	return true
}

// AppendTo implements Proposal.
func (r *ackRecord) AppendTo(dst []byte) []byte {
	return machine.AppendAcks(dst, 0, r.sub.queue.ID, r.sub.id, nil, r.room)
}

// Seal implements storage.Sealer.
func (r *ackRecord) Seal(data []byte) {
	now := r.sub.env.Now()
	a := &r.sub.acks
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open == r {
		a.open = nil
	}
	r.open = false
	if len(r.list) < r.room/8 {
		a.room = r.room / 4
	}
	machine.AppendAcks(data[:0], now, r.sub.queue.ID, r.sub.id, r.list, r.room)
}

// Done implements Proposal.
func (r *ackRecord) Done(engine.Answer, error) {
	if o, _ := r.sub.owner(); o.merged.Load() != nil {
		for tag := range (machine.AckList{List: r.list}).All {
			r.sub.returned(tag)
		}
	}
	r.sub.notify(backend.Answered)
	a := &r.sub.acks
	a.mu.Lock()
	defer a.mu.Unlock()
	a.putLocked(r)
}

// ackLate puts an ack into the log whose caller does not wait.
func (s *Consumer) ackLate(log *local.Log, tag uint64, slot machine.SlotID) error {
	a := &s.acks
	a.mu.Lock()
	if r := a.open; r != nil {
		if r.add(tag, slot) {
			a.mu.Unlock()
			return nil
		}
		a.open, a.room = nil, min(4*r.room, machine.MostAckRoom)
	}
	r := a.takeLocked(s)
	uses, fences := r.uses, a.fences
	r.add(tag, slot) // one fits
	a.mu.Unlock()
	err := log.Propose(r)
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err != nil:
		a.putLocked(r)
	case r.uses == uses && r.open && a.fences == fences: // otherwise it may have been written, and used again
		a.open = r
	}
	return err
}
