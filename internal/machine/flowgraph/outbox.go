package flowgraph

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Outbox holds the events of one queue for another. Events are never changed in place, so that a snapshot can share the slices.
type Outbox struct {
	to      model.QueueID
	waiting []Event
	batch   []Event // frozen, and not known to have arrived
	number  uint64  // of the batch; 0: there is none
	lost    bool    // the destination was deleted
	users   uint32  // in ParkingQueue: the steps in the destination that have not ended; derived from the steps
	jobs    int32   // likewise: the kept jobs and the blockers of steps in the destination
	copies  int32   // likewise: the copies in the destination
	waiters int32   // likewise: see waiters.go
	bytes   int64   // of all events

	hadWaiters bool // at the end of the last command
}

// Limits of a batch. A delivery reads the whole command that holds its message, so a batch of steps is kept small.
const (
	maxBatchEvents    = 1024
	maxBatchStepBytes = 64 << 10
	maxBatchTextBytes = 1 << 20
)

func (o *Outbox) unused() bool {
	return o.users == 0 && o.jobs == 0 && o.copies == 0 && len(o.waiting)+len(o.batch) == 0
}

func (o *Outbox) thaw() {
	o.waiting = slices.Concat(o.batch, o.waiting)
	o.batch = nil
	o.number = 0
}

func byDestination(o *Outbox, to model.QueueID) int { return cmp.Compare(o.to, to) }

func (s *State) findOutbox(to model.QueueID) *Outbox {
	if i, ok := slices.BinarySearchFunc(s.outboxes, to, byDestination); ok {
		return s.outboxes[i]
	}
	return nil
}

func (s *State) outboxTo(to model.QueueID) *Outbox {
	i, ok := slices.BinarySearchFunc(s.outboxes, to, byDestination)
	if !ok {
		s.outboxes = slices.Insert(s.outboxes, i, &Outbox{to: to})
	}
	return s.outboxes[i]
}

func (s *State) send(to model.QueueID, n Event) {
	o := s.outboxTo(to)
	s.extended = s.extended || n.tracked()
	o.bytes = o.bytes + n.bytes()
	o.waiting = append(o.waiting, n)
}

// undeliverable reports whether an event must be dropped. If the event releases a step, that step ends, and its message is freed
// unless the flow keeps it.
func (s *State) undeliverable(now model.Instant, n *Event, to model.QueueID, lost bool, free func(logapi.Ref)) bool {
	if n.Kind != EventRelease {
		return lost
	}
	kept := false
	g, end := s.graph, Event{Kind: EventCancelled, Flow: n.Flow, Step: n.Step}
	switch f, _ := g.find(n.Flow); {
	case lost:
		end.Text = noteQueueGone
		end.Loss = model.LossQueueDeleted
	case n.Message.Ref == 0:
		end.Kind = EventDropped
		end.Text = "its message was corrupt"
	case !f.stopping:
		return false
	case f.keepsJobs():
		released, _ := g.step(&f, n.Step)
		kept = g.keep(&f, &released, n.Message)
		if kept {
			s.setJournal(released.stepID, model.Journal(n.Text))
		}
		g.store(&f)
	}
	g.Handle(now, to, &end)
	if !kept {
		s.dropSignals(n.signals())
	}
	if !kept && n.Message.Ref != 0 {
		free(n.Message.Ref)
	}
	return true
}

// To returns the queue that the events of o are for.
func (o *Outbox) To() model.QueueID { return o.to }

// Lost reports whether that queue was deleted.
func (o *Outbox) Lost() bool { return o.lost }

// HasCopies reports whether the graph follows dead letters or other jobs in that queue, or waits for its answer.
func (o *Outbox) HasCopies() bool { return o.copies > 0 }

// Len returns how many events have yet to reach that queue.
func (o *Outbox) Len() int { return len(o.waiting) + len(o.batch) }

// CanDrain reports whether o has waiting events and no batch on its way.
func (o *Outbox) CanDrain() bool { return len(o.waiting) > 0 && len(o.batch) == 0 }

// Outboxes returns the outboxes by ascending destination. The result is valid until s changes. s may be nil.
func (s *State) Outboxes() []*Outbox {
	if s == nil {
		return nil
	}
	return s.outboxes
}

// ThawAll makes the events of all batches wait again, for a cluster that becomes a single process.
func (s *State) ThawAll() {
	for _, o := range s.outboxes {
		o.thaw()
	}
}

// Drain takes waiting events out of o, for which CanDrain must be true, and returns how many.
//
// If the destination is in the same machine, Drain passes up to Quantum events to deliver, or drops them if gone says that the destination
// was deleted. If deliver is nil, Drain freezes them as a batch for another Raft group, and frozen reports whether there is one. free gets
// the ref of each step message that is dropped.
func (s *State) Drain(now model.Instant, o *Outbox, gone bool, deliver func(*Event), free func(logapi.Ref)) (did int, frozen bool) {
	most := maxBatchEvents
	if deliver != nil {
		most = Quantum
	}
	var steps, stepBytes, textBytes int
	for ; did < most && len(o.waiting) > 0; did++ {
		n := &o.waiting[0]
		if n.Kind == EventRelease {
			steps++
			stepBytes += int(n.Message.Size)
		}
		textBytes += max(len(n.Text), n.signals().Size())
		if len(o.batch) > 0 && (steps > model.MaxParts || stepBytes > maxBatchStepBytes || textBytes > maxBatchTextBytes) {
			break
		}
		o.waiting = o.waiting[1:]
		switch {
		case s.undeliverable(now, n, o.to, o.lost || gone, free):
		case deliver != nil:
			deliver(n)
		default:
			o.batch = append(o.batch, *n)
			continue
		}
		o.bytes -= n.bytes()
	}
	if len(o.waiting) == 0 {
		o.waiting = nil
	}
	if len(o.batch) > 0 {
		s.lastBatch++
		o.number = s.lastBatch
	}
	return did, len(o.batch) > 0
}
