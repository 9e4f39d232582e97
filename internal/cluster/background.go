package cluster

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
)

// Background does tasks that a machine orders but must not do itself, because they read from the disk or wait for the
// log. One goroutine does them in the order in which they were added. The tasks are not stored: after a crash the
// machine orders them again.
type Background[T any] struct {
	done chan struct{} // closed when run has returned
	// Over ends when run is to stop; quit ends it.
	Over context.Context
	quit context.CancelFunc

	mu      invariant.Mutex // guards below; taken under shard.mu
	waiting []T             // in order
	added   uint64          // tasks ever added
	ready   uint64          // tasks done
	signal  chan struct{}   // capacity 1; sent by add, received by run
}

// Prepare must be called first.
func (e *Background[T]) Prepare() {
	e.done, e.signal = make(chan struct{}), make(chan struct{}, 1)
	e.Over, e.quit = context.WithCancel(context.Background())
}

// Add appends a task and does not wait.
func (e *Background[T]) Add(t T) {
	e.mu.Lock()
	e.waiting = append(e.waiting, t)
	e.added++
	e.mu.Unlock()
	chans.Notify(e.signal)
}

// Progress returns how many tasks are done, and whether that is all of them.
func (e *Background[T]) Progress() (done uint64, all bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.ready, e.ready == e.added
}

// Stop makes run return after its current task, and waits for that.
func (e *Background[T]) Stop() {
	e.quit()
	<-e.done
}

// Run does the tasks until stop.
func (e *Background[T]) Run(do func(*T)) {
	defer close(e.done)
	var batch []T
	for e.Over.Err() == nil {
		e.mu.Lock()
		e.ready += uint64(len(batch))
		batch = e.waiting
		e.waiting = nil
		e.mu.Unlock()
		for i := range batch {
			if e.Over.Err() != nil {
				return
			}
			do(&batch[i])
		}
		if len(batch) == 0 {
			select {
			case <-e.signal:
			case <-e.Over.Done():
			}
		}
	}
}

// OrderedAnew reports whether a task that failed with err need not be repeated, because the machine will order it
// again: when this node leads again, or when the broker is opened again.
func OrderedAnew(err error) bool {
	return slices.ContainsFunc([]error{engine.ErrNotLeader, engine.ErrStorage, engine.ErrClosed}, func(over error) bool { return errors.Is(err, over) })
}
