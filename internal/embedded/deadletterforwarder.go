package embedded

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/boursemq/bourse/internal/embedded/replicaset"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/storage"
)

// forwarder moves dead letters to their dead-letter queues. The machine requests a move with a forward effect, and keeps the message in the
// dying state until the move is in the log. A dead letter takes these steps:
//
//  1. Replica.Apply passes the effect to the hook On.DeadLetter, which Open has set to addEffect.
//  2. On the forwarder's goroutine, deadLetterOrder.take runs the task. After downtime it may hold the task back first.
//  3. forward reads the message from the log, and routes it with machine.RouteDead.
//  4. move.send (deadlettermove.go) proposes the commands that store it in its targets and remove it from its source.
type forwarder struct {
	replicaset.TaskQueue[forwardTask]
	broker *Broker
	order  deadLetterOrder
	full   fullTargets

	parked atomic.Uint64 // see Stats.Parked
	warned logging.Once[parkCause]
}

// parkCause is a queue whose dead letters are parked or dropped although it has a DeadLetter target, and the reason for that.
type parkCause struct {
	queue  model.QueueID
	reason string
}

// A move is retried with exponential backoff if the log refuses it, for example on a full disk.
const (
	minMoveBackoff = time.Second
	maxMoveBackoff = 16 * time.Second
)

// errOwnerAbsent means that the node of a local queue takes no messages. That mostly ends with its lease, and other nodes may be holding
// dead letters back for this one then, see deadLetterOrder. So the backoff does not grow during the first ownerTries.
var errOwnerAbsent = errtext.Errorf("its node is absent or at its memory limit")

const ownerTries = 15

// forwardTask is a forward effect with the progress made so far. It may also be the withdraw effect of a missed ack deadline. That one is
// only logged, and comes here because its message must be read from the log for its ID.
type forwardTask struct {
	machine.Effect
	tries  int  // failed attempts
	missed bool // its targets were deleted, which this node's topology may not show yet

	progress *letterProgress // nil until an attempt has left something undone
	backlog  *targetBacklog  // the backlog of a full target that is retrying the task, or nil

	expected bool          // LateMessages.Expect has prepared its targets
	release  model.Instant // if not 0, the task only starts a round of deadLetterOrder up to that time
	only     func()        // if not nil, the task only calls this function
}

// letterProgress is what the tasks of one dead letter share. A dead letter has a task for each target that is full, and one for the retry
// after an error. The forwarder's goroutine owns this type.
type letterProgress struct {
	copied   []model.QueueID // targets that have got the message by replica.Transfers
	waitsFor []model.QueueID // full targets in whose backlogs the dead letter waits
	retryDue bool            // retryLater has set a timer
}

// shared returns the progress of t, which copies of t share from now on.
func (t *forwardTask) shared() *letterProgress {
	if t.progress == nil {
		t.progress = new(letterProgress)
	}
	return t.progress
}

// addEffect queues the task for an effect. It is called under the replica lock, and does not block.
func (f *forwarder) addEffect(e *machine.Effect) { f.Add(forwardTask{Effect: *e}) }

// call runs do on the forwarder's goroutine, after the tasks that are already queued.
func (f *forwarder) call(do func()) { f.Add(forwardTask{only: do}) }

// flush returns when the tasks that are already queued have been run once.
func (f *forwarder) flush(ctx context.Context) {
	reached := make(chan struct{})
	f.call(func() { close(reached) })
	select {
	case <-reached:
	case <-ctx.Done():
	case <-f.Ctx.Done():
	}
}

// refused retries a task that the log has refused, unless the machine will request it again.
func (f *forwarder) refused(task *forwardTask, err error) {
	if !replicaset.MachineRepeats(err) {
		f.retryLater(task, err)
	}
}

// retryLater runs task again after a backoff, unless a retry of its dead letter is already scheduled.
func (f *forwarder) retryLater(task *forwardTask, err error) {
	progress := task.shared()
	if f.Ctx.Err() != nil || progress.retryDue {
		return
	}
	if task.tries == 0 {
		f.broker.Log.Warn("a dead letter cannot be moved now", "queue", task.Queue, "msg", task.Seq, "err", err)
	}
	again := *task
	again.tries++
	again.backlog = nil
	progress.retryDue = true
	doublings := task.tries
	if errors.Is(err, errOwnerAbsent) {
		doublings = max(doublings-ownerTries, 0)
	}
	f.broker.Clock.AfterFunc(min(minMoveBackoff<<min(doublings, 10), maxMoveBackoff), func() {
		f.call(func() {
			progress.retryDue = false
			f.forward(&again)
		})
	})
}

// isTemporaryReadError reports whether a read has failed with an error of the system. Unlike corruption, such an error may pass.
func isTemporaryReadError(err error) bool {
	_, system := errors.AsType[syscall.Errno](err)
	return system || errors.Is(err, storage.ErrNoDescriptor)
}

// forward runs one task, on the forwarder's goroutine. It reads and routes the dead letter, and leaves the rest to move.send.
func (f *forwarder) forward(task *forwardTask) {
	if t := f.broker.Routes.Load(); f.broker.Replicas.MayLag() && !t.Deleted(task.Queue) {
		// The queue's replica may be ahead of this node's topology.
		if _, ok := t.QueueByID(task.Queue); !ok && f.broker.Replicas.AwaitCurrent(f.Ctx) != nil {
			return // the broker is closing
		}
	}
	t := f.broker.Routes.Load()
	m := &move{forwarder: f, task: *task, source: f.broker.Replicas.OfMessage(task.Queue, task.Seq)}
	def, ok := t.QueueByID(task.Queue)
	if !ok || m.source == nil {
		return // the queue was deleted with its messages
	}
	if f.broker.Mode.AnyNode() {
		def = m.source.State.SettingsOr(def)
	}
	if task.Kind == machine.EffectWithdraw {
		m.logMissedDeadline(def)
		return
	}
	if !m.source.Transfers.IsDying(task.Queue, task.Seq) || m.source.Leader.Elsewhere() {
		return // a duplicate task after a leader change; the body may be gone by now
	}
	if err := m.readWithRecord(); err != nil {
		if !m.source.Transfers.IsDying(task.Queue, task.Seq) {
			return // it was cancelled meanwhile
		}
		if isTemporaryReadError(err) {
			f.retryLater(&m.task, err)
			return
		}
		f.broker.Log.Error("a dead letter cannot be read and stays where it died",
			"queue", def.Name, "msg", task.Seq, "err", err)
		return
	}
	m.from = def
	behind := f.broker.Replicas.Behind() // before Routes.Load, since it says nothing about an earlier topology
	t = f.broker.Routes.Load()
	if behind || f.broker.Replicas.MayLag() && (task.missed || len(m.message.MoreKeys) > 0 || m.isUnroutable(t)) {
		if err := f.broker.Replicas.AwaitCurrent(f.Ctx); err != nil {
			f.retryLater(&m.task, err)
			return
		}
		t = f.broker.Routes.Load()
	}
	if err := m.routeToUnexpired(t, def); err != nil {
		f.retryLater(&m.task, err)
		return
	}
	m.warnIfUnroutable()
	m.send()
}
