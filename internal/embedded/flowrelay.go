package embedded

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// flowRelay sends the event batches of flows from the Raft groups that this node leads to other groups, and runs the tasks that
// flows have for a leader. In a single process only transient dead-letter queues need batches. Outboxes are served concurrently, so that a
// group without a leader holds up only its own steps.
type flowRelay struct {
	broker *Broker
	ctx    context.Context // ends with stop
	quit   context.CancelFunc

	workers sync.WaitGroup
	mu      invariant.Mutex // guards the fields below; taken under a replica lock
	started bool
	single  bool            // the durable queues share one log, whose machine knows which of them exist
	running int             // the attempts under way
	served  uint64          // the attempts so far
	waiting []relayTask     // the outboxes that wait for a worker
	known   map[outbox]bool // all that wait, back off or are being served; true if add was called since the worker began
}

// outbox names the events that one queue has for another. Without a destination it stands for Broker.runFlowTasks, and the zero value for a
// check which destinations still exist.
type outbox struct{ from, to model.QueueID }

// relayTask is the next attempt to serve an outbox.
type relayTask struct {
	box      outbox
	failures int // in a row
}

const (
	maxRelayWorkers = 64
	minRelayBackoff = 50 * time.Millisecond
)

func newFlowRelay(b *Broker) *flowRelay {
	r := &flowRelay{broker: b, known: map[outbox]bool{}}
	r.ctx, r.quit = context.WithCancel(context.Background())
	return r
}

func (r *flowRelay) start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.started = true
	r.single = !r.broker.Replicas.SeparateLogs
	if r.single {
		r.waiting = slices.DeleteFunc(r.waiting, func(task relayTask) bool { return task.box == outbox{} })
	}
	r.startWorkersLocked()
}

func (r *flowRelay) stop() {
	r.mu.Lock()
	r.started = false
	r.mu.Unlock()
	r.quit()
	r.workers.Wait()
}

func (r *flowRelay) rerouted() { r.add(0, 0) }

// add makes a worker serve an outbox. It does not block.
func (r *flowRelay) add(from, to model.QueueID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	box := outbox{from, to}
	if r.single && box == (outbox{}) {
		return
	}
	if _, listed := r.known[box]; !listed {
		r.waiting = append(r.waiting, relayTask{box: box})
	}
	r.known[box] = true
	r.startWorkersLocked()
}

func (r *flowRelay) startWorkersLocked() {
	for r.started && len(r.waiting) > 0 && r.running < maxRelayWorkers {
		task := r.waiting[0]
		r.waiting = r.waiting[1:]
		r.known[task.box] = false
		r.running++
		r.workers.Go(func() { r.serve(task) }) // ends after one attempt and its backoff, or with r.ctx; stop waits for it
	}
}

// progress returns the number of attempts so far, and whether a single process has none under way. A test clock waits for that.
func (r *flowRelay) progress() (attempts uint64, idle bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.single {
		return 0, true // a Raft group may have no leader
	}
	return r.served, r.running == 0
}

// serve sends the next batch of an outbox. The task is retried until the batch has arrived or another node has to send it.
func (r *flowRelay) serve(task relayTask) {
	box := task.box
	err := r.try(box)
	if err == nil || r.ctx.Err() != nil {
		r.finish(box)
		return
	}
	if task.failures == 5 && box.to == 0 {
		r.broker.Log.Warn("the retry of a flow, or its OnFailure, is held up", "queue", r.broker.QueueName(box.from), "err", err)
	} else if task.failures == 5 {
		r.broker.Log.Warn("the steps of flows are held up between two Raft groups", "from", r.broker.QueueName(box.from),
			"to", r.broker.QueueName(box.to), "err", err)
	}
	r.backOff(task)
}

// finish ends an attempt that needs no retry.
func (r *flowRelay) finish(box outbox) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.known[box] {
		r.waiting = append(r.waiting, relayTask{box: box})
	} else {
		delete(r.known, box)
	}
	r.endAttemptLocked()
}

// backOff ends a failed attempt, and queues the task again after its backoff. Meanwhile it does not count against maxRelayWorkers, since
// the outboxes to stalled groups could otherwise hold up all others.
func (r *flowRelay) backOff(task relayTask) {
	due := make(chan struct{})
	stop := r.broker.Clock.AfterFunc(min(minRelayBackoff<<min(task.failures, 10), maxMoveBackoff), func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.waiting = append(r.waiting, relayTask{box: task.box, failures: task.failures + 1})
		r.startWorkersLocked()
		close(due)
	})
	r.mu.Lock()
	r.endAttemptLocked() // The timer is set first, because a test clock may advance from now on.
	r.mu.Unlock()
	select {
	case <-due:
	case <-r.ctx.Done():
		stop()
	}
}

func (r *flowRelay) endAttemptLocked() {
	r.served++
	r.running--
	r.startWorkersLocked()
}

func (r *flowRelay) try(box outbox) error {
	replicas := r.broker.Replicas
	if box == (outbox{}) {
		r.findDeleted()
		return nil
	}
	source, err := r.replicaOf(box.from)
	if err != nil || source == nil || source.Leader.Elsewhere() {
		return err
	}
	if box.to == 0 {
		return r.broker.runFlowTasks(r.ctx, source, box.from)
	}
	target, err := r.replicaOf(box.to)
	if err != nil {
		return err
	}
	if target == nil {
		_, err := source.Log.Call(r.ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
			return machine.AppendFlowLose(dst, at, box.to)
		})
		return err
	}
	batch, ok := source.Transfers.EventBatch(box.from, box.to)
	if !ok {
		return nil
	}
	err = source.Transfers.SendEventBatch(r.ctx, &batch, target)
	if errors.Is(err, engine.ErrQueueGone) {
		return errors.Join(err, replicas.AwaitCurrent(r.ctx)) // the next attempt finds the queue deleted
	}
	return err
}

// replicaOf returns nil if the queue was deleted.
func (r *flowRelay) replicaOf(id model.QueueID) (*replica.Replica, error) {
	for current := false; ; current = true {
		if r.broker.Routes.Load().Deleted(id) {
			return nil, nil
		}
		if found := r.broker.Replicas.Of(id); found != nil {
			return found, nil
		}
		if current {
			return nil, engine.ErrQueueGone
		}
		if err := r.broker.Replicas.AwaitCurrent(r.ctx); err != nil {
			return nil, err
		}
	}
}

// findDeleted adds the outboxes whose destinations were deleted. No event will ever come from the steps in those queues.
func (r *flowRelay) findDeleted() {
	parking, t := r.broker.Replicas.Of(model.ParkingID), r.broker.Routes.Load()
	if parking == nil || parking.Leader.Elsewhere() {
		return
	}
	for _, id := range parking.Flows.Destinations() {
		if t.Deleted(id) {
			r.add(model.ParkingID, id)
		}
	}
}
