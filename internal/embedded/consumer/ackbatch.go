package consumer

import (
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A local log batches asynchronous acks, because a record for each would cost as much as the message. The first ack proposes a record with
// spare room, and later acks fill that room until the log writes it. So an ack reaches the log no later than it would alone, and before
// everything proposed after it: a consumer that acks and then publishes finds the room that its ack has made in the queue.

// ackBatcher collects the acks of a consumer that the local log has not written yet. The zero value is ready for use.
type ackBatcher struct {
	mu     sync.Mutex // guards the fields below and those of the records; leaf lock
	open   *ackRecord // the record that later acks may fill, or nil
	room   int        // bytes for acks in the next record; it adapts to the rate of acks
	idle   []*ackRecord
	fences uint64 // calls of fence
}

// fence closes the open record, so that later acks come after everything that has been proposed so far.
func (a *ackBatcher) fence() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = nil
	a.fences++
}

func (a *ackBatcher) takeLocked(c *Consumer) *ackRecord {
	rec := &ackRecord{consumer: c}
	if n := len(a.idle); n > 0 {
		rec = a.idle[n-1]
		a.idle = a.idle[:n-1]
	}
	rec.uses++
	rec.open = true
	rec.room = max(a.room, minAckRoom)
	rec.last = 0
	rec.list = rec.list[:0]
	return rec
}

func (a *ackBatcher) putLocked(rec *ackRecord) {
	if len(a.idle) < maxIdleAckRecords {
		a.idle = append(a.idle, rec)
	}
}

const (
	minAckRoom        = 16 // fits any one ack and usually four, in no more log space than a single ack takes
	maxIdleAckRecords = 4
)

// ackRecord is the proposal of several acks.
type ackRecord struct {
	freesSpace
	consumer *Consumer
	uses     uint64 // how often it was taken from the idle list; guarded by ackBatcher.mu, as are the fields below
	open     bool   // it can still be filled
	room     int
	last     uint64 // tag of the previous ack
	list     []byte
}

// add puts an ack into the record, if there is room.
func (rec *ackRecord) add(tag uint64, slot model.SlotID) bool {
	n := len(rec.list)
	rec.list = machine.AppendAck(rec.list, tag, rec.last, slot)
	if len(rec.list) > rec.room {
		rec.list = rec.list[:n]
		return false
	}
	rec.last = tag
	return true
}

func (rec *ackRecord) AppendTo(dst []byte) []byte {
	return machine.AppendAcks(dst, 0, rec.consumer.queue.ID, rec.consumer.id, nil, rec.room)
}

// Seal implements storage.Sealer.
func (rec *ackRecord) Seal(data []byte) {
	now := rec.consumer.env.Now()
	a := &rec.consumer.acks
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open == rec {
		a.open = nil
	}
	rec.open = false
	if len(rec.list) < rec.room/8 {
		a.room = rec.room / 4
	}
	machine.AppendAcks(data[:0], now, rec.consumer.queue.ID, rec.consumer.id, rec.list, rec.room)
}

func (rec *ackRecord) Done(logapi.Answer, error) {
	if o, _ := rec.consumer.owner(); o.merged.Load() != nil || o.gate.InUse() {
		for tag := range (machine.AckList{List: rec.list}).All {
			rec.consumer.deliveryEnded(tag)
		}
	}
	rec.consumer.notify(backend.Answered)
	a := &rec.consumer.acks
	a.mu.Lock()
	defer a.mu.Unlock()
	a.putLocked(rec)
}

// ackAsync adds an ack to the open record, or proposes a new record.
func (c *Consumer) ackAsync(log *localengine.Log, tag uint64, slot model.SlotID) error {
	a := &c.acks
	a.mu.Lock()
	if rec := a.open; rec != nil {
		if rec.add(tag, slot) {
			a.mu.Unlock()
			return nil
		}
		a.open = nil
		a.room = min(4*rec.room, machine.MaxAckListBytes)
	}
	rec := a.takeLocked(c)
	uses, fences := rec.uses, a.fences
	rec.add(tag, slot) // a new record always has room for one ack
	a.mu.Unlock()
	err := log.Propose(rec)
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err != nil:
		a.putLocked(rec)
	case rec.uses == uses && rec.open && a.fences == fences: // otherwise it is written, reused or behind a fence
		a.open = rec
	}
	return err
}

// ackMargin is how long before an ack deadline the log of a cluster stops holding acks back. An ack that came too late would count as a
// failure of its delivery.
const ackMargin = model.Instant(time.Second)

// acksDueLocked is machine.Queue.AcksDue on the broker's clock.
func (s *Set) acksDueLocked(c *Consumer) model.Instant {
	if q := s.state.QueueLocked(c.queue.ID); q != nil && !s.state.IsProxy() {
		if due := q.AcksDue(c.id); due != 0 {
			return due - s.state.MachineLocked().Ahead
		}
	}
	return 0
}

// ackCanWait reports whether the log may hold back an ack with that timestamp, to batch it with others. It goes by the state that the queue
// had at the last delivery.
func (c *Consumer) ackCanWait(at model.Instant) bool {
	return at+ackMargin < model.Instant(c.acksDue.Load()) && !c.stopping.Load()
}
