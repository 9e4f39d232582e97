package bourse

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
)

// background does tasks that a machine orders but must not do itself, because they read from the disk or wait for the
// log. One goroutine does them in the order in which they were added. The tasks are not stored: after a crash the
// machine orders them again.
type background[T any] struct {
	done chan struct{} // closed when run has returned
	// over ends when run is to stop; quit ends it.
	over context.Context
	quit context.CancelFunc

	mu      invariant.Mutex // guards below; taken under shard.mu
	waiting []T             // in order
	added   uint64          // tasks ever added
	ready   uint64          // tasks done
	signal  chan struct{}   // capacity 1; sent by add, received by run
}

// prepare must be called first.
func (e *background[T]) prepare() {
	e.done, e.signal = make(chan struct{}), make(chan struct{}, 1)
	e.over, e.quit = context.WithCancel(context.Background())
}

// add appends a task and does not wait.
func (e *background[T]) add(t T) {
	e.mu.Lock()
	e.waiting = append(e.waiting, t)
	e.added++
	e.mu.Unlock()
	chans.Notify(e.signal)
}

// progress returns how many tasks are done, and whether that is all of them.
func (e *background[T]) progress() (done uint64, all bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.ready, e.ready == e.added
}

// stop makes run return after its current task, and waits for that.
func (e *background[T]) stop() {
	e.quit()
	<-e.done
}

// run does the tasks until stop.
func (e *background[T]) run(do func(*T)) {
	defer close(e.done)
	var batch []T
	for e.over.Err() == nil {
		e.mu.Lock()
		e.ready += uint64(len(batch))
		batch = e.waiting
		e.waiting = nil
		e.mu.Unlock()
		for i := range batch {
			if e.over.Err() != nil {
				return
			}
			do(&batch[i])
		}
		if len(batch) == 0 {
			select {
			case <-e.signal:
			case <-e.over.Done():
			}
		}
	}
}

// orderedAnew reports whether a task that failed with err need not be repeated, because the machine will order it
// again: when this node leads again, or when the broker is opened again.
func orderedAnew(err error) bool {
	return slices.ContainsFunc([]error{ErrNotLeader, ErrStorage, ErrClosed}, func(over error) bool { return errors.Is(err, over) })
}
