package replicaset

import (
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
)

// TaskQueue runs the tasks that a machine asks for by effects, and that must not run under its lock because they read from disk or wait for
// the log. One goroutine runs them in order. Tasks are not stored: after a crash the machine asks for them again.
type TaskQueue[T any] struct {
	done  chan struct{}   // closed when Run has returned
	Ctx   context.Context // ends with Stop
	quit  context.CancelFunc
	aside sync.WaitGroup // the goroutines of Go

	mu       invariant.Mutex // guards the fields below; taken under a replica lock
	waiting  []T             // in order
	added    uint64          // tasks ever added
	finished uint64          // tasks done
	signal   chan struct{}   // capacity 1; sent by Add, received by Run
}

// Init must be called first.
func (q *TaskQueue[T]) Init() {
	q.done = make(chan struct{})
	q.signal = make(chan struct{}, 1)
	q.Ctx, q.quit = context.WithCancel(context.Background())
}

// Add appends a task and does not wait.
func (q *TaskQueue[T]) Add(t T) {
	q.mu.Lock()
	q.waiting = append(q.waiting, t)
	q.added++
	q.mu.Unlock()
	chans.Notify(q.signal)
}

// Go is for a task that has to wait for something without holding up the others. It calls do on a goroutine of its own, and counts that as
// a task. do must return soon after Ctx has ended.
func (q *TaskQueue[T]) Go(do func()) {
	q.mu.Lock()
	q.added++
	q.mu.Unlock()
	q.aside.Go(func() { // Stop ends Ctx, and waits
		do()
		q.mu.Lock()
		defer q.mu.Unlock()
		q.finished++
	})
}

// Progress returns how many tasks are done, and whether that is all of them.
func (q *TaskQueue[T]) Progress() (done uint64, all bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.finished, q.finished == q.added
}

// Stop makes Run return after its current task, and waits for it.
func (q *TaskQueue[T]) Stop() {
	q.quit()
	<-q.done
	q.aside.Wait()
}

// Run runs the tasks until Stop.
func (q *TaskQueue[T]) Run(do func(*T)) {
	defer close(q.done)
	var batch []T
	for q.Ctx.Err() == nil {
		q.mu.Lock()
		q.finished += uint64(len(batch))
		batch = q.waiting
		q.waiting = nil
		q.mu.Unlock()
		for i := range batch {
			if q.Ctx.Err() != nil {
				return
			}
			do(&batch[i])
		}
		if len(batch) == 0 {
			select {
			case <-q.signal:
			case <-q.Ctx.Done():
			}
		}
	}
}

// MachineRepeats reports whether a task that failed with err needs no retry, because the machine asks for it again when this node next
// leads or the broker is reopened.
func MachineRepeats(err error) bool {
	return errors.Is(err, engine.ErrNotLeader) || errors.Is(err, engine.ErrStorage) || errors.Is(err, engine.ErrClosed)
}
