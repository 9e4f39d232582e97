package embedded

import (
	"math"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
)

// sourceTurns lets the queues with dead letters take turns at the forwarder, so that a burst in one queue holds up no other. The dead
// letters of one queue keep their order. The forwarder's goroutine owns this type.
type sourceTurns struct {
	forwarder *forwarder
	turns     map[model.QueueID]*sourceTurn
}

// sourceTurn is a queue that has had a turn, and is due for the next.
type sourceTurn struct {
	used    int // the bytes of the dead letters that were forwarded at once
	waiting []forwardTask
	movedIn *replica.Replica // the Raft group to which the last turn has proposed moves, or nil
}

// turnBytes ends a turn. Each dead letter counts with transferOverhead.
const turnBytes = 1 << 20

func turnCost(task *forwardTask) int { return int(task.Size) + transferOverhead }

// take forwards a dead letter now, or in a later turn of its queue.
func (s *sourceTurns) take(task *forwardTask) {
	t := s.turns[task.Queue]
	if t == nil {
		t = new(sourceTurn)
		s.turns[task.Queue] = t
		s.schedule(task.Queue, t)
	}
	if t.used >= turnBytes {
		t.waiting = append(t.waiting, *task)
		return
	}
	t.used += turnCost(task)
	s.forwarder.forward(task)
}

// schedule puts the next turn of a queue behind the forwarder's other tasks.
func (s *sourceTurns) schedule(source model.QueueID, t *sourceTurn) {
	f := s.forwarder
	next := func() {
		s.run(t, turnBytes)
		if len(t.waiting) > 0 {
			s.schedule(source, t)
		} else {
			delete(s.turns, source)
		}
	}
	group := t.movedIn
	if group == nil {
		f.call(next)
		return
	}
	t.movedIn = nil
	f.Go(func() { // ends with the commit, or with the forwarder, which waits for it
		_ = group.Log.CatchUp(f.Ctx) // the moves have their own errors
		f.call(next)
	})
}

// proposed makes the next turn of a queue wait for a move. A Raft group takes any number of moves without blocking, so a burst would
// otherwise be in memory whole, ahead of all other commands.
func (s *sourceTurns) proposed(m *move) {
	if t := s.turns[m.task.Queue]; t != nil && s.forwarder.broker.Mode.AnyNode() {
		t.movedIn = m.source
	}
}

// run forwards dead letters that wait for a turn, until they exceed a number of bytes.
func (s *sourceTurns) run(t *sourceTurn, bytes int64) {
	for bytes > 0 && len(t.waiting) > 0 && s.forwarder.Ctx.Err() == nil {
		bytes -= int64(turnCost(&t.waiting[0]))
		s.forwarder.forward(&t.waiting[0])
		t.waiting = t.waiting[1:]
	}
}

// forwardAll forwards all dead letters of a queue that wait for a turn.
func (s *sourceTurns) forwardAll(source model.QueueID) {
	if t := s.turns[source]; t != nil {
		s.run(t, math.MaxInt64)
	}
}

// holds reports whether a dead letter waits for a turn whose forwardTask.number is at most upTo.
func (s *sourceTurns) holds(upTo uint64) bool {
	for _, t := range s.turns {
		if len(t.waiting) > 0 && t.waiting[0].number <= upTo {
			return true
		}
	}
	return false
}
