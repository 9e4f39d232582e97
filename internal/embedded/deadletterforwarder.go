package embedded

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/boursemq/bourse/internal/embedded/replica"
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
//  2. On the forwarder's goroutine, deadLetterOrder.take runs the task. It may have to wait first: after downtime, or in sourceTurns.
//  3. forward reads the message from the log, and routes it with machine.RouteDead.
//  4. move.send (deadlettermove.go) proposes the command that moves it to the targets in its own replica. For other targets, and for those
//     that may be full, it joins their lanes (deadletterlanes.go), and is removed from its source when all have it.
type forwarder struct {
	replicaset.TaskQueue[forwardTask]
	broker *Broker
	order  deadLetterOrder
	turns  sourceTurns
	full   fullTargetLog
	lanes  lanes

	effects    atomic.Uint64 // how many were added
	currentFor uint64        // this node's topology is as new as the effects up to this number; owned by the forwarder's goroutine

	parked atomic.Uint64 // see Stats.Parked
	warned logging.Once[parkCause]
}

func newForwarder(b *Broker) *forwarder {
	f := &forwarder{broker: b}
	f.Init()
	f.order.forwarder = f
	f.turns = sourceTurns{forwarder: f, turns: map[model.QueueID]*sourceTurn{}}
	f.full.broker = b
	f.lanes = lanes{forwarder: f, byKey: map[laneKey]*lane{}, inbound: map[*replica.Replica]*inbound{}}
	return f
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
	number uint64 // counts the effects of all replicas
	term   uint64 // see replica.DeadLetters.Term
	late   bool   // deadLetterOrder has held it back
	tries  int    // failed attempts
	missed bool   // its targets were deleted, which this node's topology may not show yet

	progress *letterProgress // nil until an attempt has left something undone

	expected bool          // LateMessages.Expect has prepared its targets
	release  model.Instant // if not 0, the task only starts a round of deadLetterOrder up to that time
	only     func()        // if not nil, the task only calls this function
}

// letterProgress is what the tasks of one dead letter share. A dead letter has a task in each lane, and one for the retry after an
// error. The forwarder's goroutine owns this type.
type letterProgress struct {
	copied   []model.QueueID // targets that have got the message through a lane
	inLanes  []model.QueueID // targets in whose lanes the dead letter waits
	expired  []model.QueueID // targets that have expired but may still exist; they would be deleted with the dead letter in them
	retryDue bool            // retryLater has set a timer
}

func (p *letterProgress) leaveLane(target model.QueueID) {
	p.inLanes = slices.DeleteFunc(p.inLanes, func(id model.QueueID) bool { return id == target })
}

// isInLane reports whether the dead letter waits in the lane to a target.
func (t *forwardTask) isInLane(target model.QueueID) bool {
	return t.progress != nil && slices.Contains(t.progress.inLanes, target)
}

// shared returns the progress of t, which copies of t share from now on.
func (t *forwardTask) shared() *letterProgress {
	if t.progress == nil {
		t.progress = new(letterProgress)
	}
	return t.progress
}

// addEffect queues the task for an effect. It is called under the replica lock, and does not block.
func (f *forwarder) addEffect(e *machine.Effect, term uint64) {
	f.Add(forwardTask{Effect: *e, number: f.effects.Add(1), term: term})
}

// call runs do on the forwarder's goroutine, after the tasks that are already queued.
func (f *forwarder) call(do func()) { f.Add(forwardTask{only: do}) }

// flush returns when each dead letter so far has been proposed to its targets, or waits for a retry.
func (f *forwarder) flush(ctx context.Context) {
	reached := make(chan struct{})
	upTo := f.effects.Load()
	var check func()
	check = func() {
		if f.turns.holds(upTo) {
			f.call(check)
		} else if l := f.lanes.sending(upTo); l != nil {
			l.watchers = append(l.watchers, check)
		} else {
			close(reached)
		}
	}
	f.call(check)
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
	again := *task
	again.tries++
	progress.retryDue = true
	f.broker.Clock.AfterFunc(f.backOff(task, task.tries, err), func() {
		f.call(func() {
			progress.retryDue = false
			f.forward(&again)
		})
	})
}

// backOff returns the pause after an attempt that has failed, as have so many before it. It logs the first failure.
func (f *forwarder) backOff(task *forwardTask, before int, err error) time.Duration {
	if before == 0 && f.Ctx.Err() == nil {
		f.broker.Log.Warn("a dead letter cannot be moved now", "queue", task.Queue, "msg", task.Seq, "err", err)
	}
	doublings := before
	if errors.Is(err, errOwnerAbsent) {
		doublings = max(doublings-ownerTries, 0)
	}
	return min(minMoveBackoff<<min(doublings, 10), maxMoveBackoff)
}

// isTemporaryReadError reports whether a read has failed with an error of the system. Unlike corruption, such an error may pass.
func isTemporaryReadError(err error) bool {
	_, system := errors.AsType[syscall.Errno](err)
	return system || errors.Is(err, storage.ErrNoDescriptor)
}

// forward runs one task, on the forwarder's goroutine.
func (f *forwarder) forward(task *forwardTask) {
	switch m, err := f.prepare(task); {
	case err != nil:
		m.joinLanes() // it must not lose its place there, and a lane prepares it again
		f.retryLater(&m.task, err)
	case m != nil:
		m.send()
	}
}

// prepare reads and routes a dead letter. It returns no move if there is nothing more to do now. With an error it returns a move whose
// targets may be wrong.
func (f *forwarder) prepare(task *forwardTask) (*move, error) {
	if t := f.broker.Routes.Load(); f.broker.Replicas.MayLag() && !t.Deleted(task.Queue) {
		// The queue's replica may be ahead of this node's topology.
		if _, ok := t.QueueByID(task.Queue); !ok && f.broker.Replicas.AwaitCurrent(f.Ctx) != nil {
			return nil, nil // the broker is closing
		}
	}
	t := f.broker.Routes.Load()
	m := &move{forwarder: f, task: *task, source: f.broker.Replicas.OfMessage(task.Queue, task.Seq)}
	def, ok := t.QueueByID(task.Queue)
	if !ok || m.source == nil {
		return nil, nil // the queue was deleted with its messages
	}
	if f.broker.Mode.AnyNode() {
		def = m.source.State.SettingsOr(def)
	}
	if task.Kind == machine.EffectWithdraw {
		m.logMissedDeadline(def)
		return nil, nil
	}
	if task.term != m.source.DeadLetters.Term() {
		return nil, nil // the leader has changed
	}
	m.from = def
	if err := m.readWithRecord(); err != nil {
		if errors.Is(err, replica.ErrNotPending) || !m.source.Transfers.IsDying(task.Queue, task.Seq) {
			return nil, nil // the message has left, or was cancelled meanwhile
		}
		if isTemporaryReadError(err) {
			f.retryLater(&m.task, err)
			return nil, nil
		}
		f.broker.Log.Error("a dead letter cannot be read and stays where it died",
			"queue", def.Name, "msg", task.Seq, "err", err)
		return nil, nil
	}
	err := f.awaitTopology(m)
	if routeErr := m.routeToUnexpired(f.broker.Routes.Load()); err == nil {
		err = routeErr
	}
	if err == nil {
		m.warnIfUnroutable()
	}
	return m, err
}

// awaitTopology waits until this node's topology is current, if an older one might route m wrongly. One wait serves all dead letters that
// were reported before it.
func (f *forwarder) awaitTopology(m *move) error {
	replicas := f.broker.Replicas
	behind := replicas.Behind() // before Routes.Load, since it says nothing about an earlier topology
	if !behind && !(replicas.MayLag() && m.task.missed) {
		mayLag := replicas.MayLag() && m.task.number > f.currentFor
		if !mayLag || len(m.message.MoreKeys) == 0 && !m.isUnroutable(f.broker.Routes.Load()) {
			return nil
		}
	}
	upTo := f.effects.Load()
	if err := replicas.AwaitCurrent(f.Ctx); err != nil {
		return err
	}
	f.currentFor = upTo
	return nil
}

// prepareTarget is called before dead letters go to a queue, and reports whether that has expired. due is when the earliest of them was
// due; see LateMessages.Expect.
func (f *forwarder) prepareTarget(target model.QueueID, due model.Instant) (expired bool, _ error) {
	t, late := f.broker.Routes.Load(), &f.broker.Replicas.LateMessages
	if err := late.Expect(f.Ctx, t, []model.QueueID{target}, due); err != nil {
		return false, err
	}
	if def, _ := t.QueueByID(target); def.Expires == 0 {
		return false, nil
	}
	return late.Expired(f.Ctx, target)
}
