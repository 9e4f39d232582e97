package replica

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// shareWatch reports the long queues of a log in memory to the gate, which gives each a share of the memory limit. An exclusive queue that
// is beyond its share blocks all publishers of its exchanges, and no other consumer can help. So shareWatch ends it if its consumer is
// stuck. The replica lock guards it.
type shareWatch struct {
	core
	consumers *consumer.Set

	long map[model.QueueID]*longQueue
}

// longQueue is what a shareWatch knows about one queue.
type longQueue struct {
	bytes int64 // as reported

	stopTimer func() bool // nil unless it is exclusive and beyond its share
	settled   uint64      // its settlements at the last check
	idle      int         // the checks since that number has changed
}

const (
	weighStep            = 64 << 10 // a smaller change is not reported, which keeps the lock of the gate off the path of each message
	inMemoryMessageBytes = 96       // what the machine and the log keep for a message, without its command

	// Checks are counted, and no clock is read, so that a pause of this process is not blamed on a consumer.
	stuckChecks        = 12
	stuckCheckInterval = 250 * time.Millisecond
)

var errConsumerStuck = errtext.Errorf("%w: %w: the exclusive queue was beyond its share, and its consumer settled nothing for %v",
	engine.ErrQueueGone, backend.ErrMemoryFull, stuckChecks*stuckCheckInterval)

// weighLocked reports the size of q if that has changed much.
func (w *shareWatch) weighLocked(q *machine.Queue) {
	bytes, messages := q.Bytes(), int64(q.Size())
	if bytes < model.LongBacklogBytes && messages < model.LongBacklogMessages {
		if len(w.long) > 0 {
			w.forgetLocked(q.Def.ID)
		}
		return
	}
	bytes += messages * inMemoryMessageBytes
	l := w.long[q.Def.ID]
	if l == nil {
		l = new(longQueue)
		if w.long == nil {
			w.long = map[model.QueueID]*longQueue{}
		}
		w.long[q.Def.ID] = l
	}
	before := l.bytes
	if max(bytes-before, before-bytes) < weighStep {
		return
	}
	l.bytes = bytes
	if w.env.Gate.Weigh(q.Def.ID, before, bytes) && q.Def.Exclusive && l.stopTimer == nil {
		l.settled = settlements(q)
		l.idle = 0
		w.checkLaterLocked(q.Def.ID, l)
	}
}

// forgetLocked is called for a queue that is short or deleted.
func (w *shareWatch) forgetLocked(id model.QueueID) {
	l := w.long[id]
	if l == nil {
		return
	}
	delete(w.long, id)
	if l.stopTimer != nil {
		l.stopTimer()
	}
	w.env.Gate.Weigh(id, l.bytes, 0)
}

func (w *shareWatch) forgetAllLocked() {
	for id := range w.long {
		w.forgetLocked(id)
	}
}

// settlements counts the acks, nacks and rejects of q. Missed deadlines and requeued prefetches need no consumer.
func settlements(q *machine.Queue) uint64 { return q.Count.Acked + q.Count.Failed - q.Count.TimedOut }

func (w *shareWatch) checkLaterLocked(id model.QueueID, l *longQueue) {
	l.stopTimer = w.env.Clock.AfterFunc(stuckCheckInterval, func() {
		if w.check(id, l) && !w.env.Closing.Load() {
			w.env.On.ConsumerStuck(id)
		}
	})
}

// check reports whether a queue must end. If its deletion gets lost, a later check says so again.
func (w *shareWatch) check(id model.QueueID, l *longQueue) bool {
	w.state.Lock()
	defer w.state.Unlock()
	q := w.state.QueueLocked(id)
	if q == nil || w.long[id] != l || w.state.ClosingLocked() || !slices.Contains(w.env.Gate.BeyondShare(), id) {
		l.stopTimer = nil
		return false
	}
	w.checkLaterLocked(id, l)
	l.idle++
	if settled := settlements(q); settled != l.settled {
		l.settled = settled
		l.idle = 0
	}
	if l.idle == 0 || l.idle%stuckChecks != 0 {
		return false
	}
	if l.idle == stuckChecks {
		w.env.Log.Warn("an exclusive queue is deleted, since it is beyond its share of the memory limit and its consumer settles nothing",
			"queue", q.Def.DeclaredName())
	}
	w.consumers.ExplainDeletionLocked(id, errConsumerStuck)
	return true
}
