package replicaset

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
)

// Background runs tasks that a machine orders but must not do itself, because they read from disk or wait for the log. One goroutine runs
// them in order. Tasks are not stored: after a crash the machine orders them again.
type Background[T any] struct {
	done chan struct{}   // closed when Run has returned
	Ctx  context.Context // ends with Stop
	quit context.CancelFunc

	mu      invariant.Mutex // guards below; taken under Replica.mu
	waiting []T             // in order
	added   uint64          // tasks ever added
	ready   uint64          // tasks done
	signal  chan struct{}   // capacity 1; sent by Add, received by Run
}

// Init must be called first.
func (b *Background[T]) Init() {
	b.done = make(chan struct{})
	b.signal = make(chan struct{}, 1)
	b.Ctx, b.quit = context.WithCancel(context.Background())
}

// Add appends a task and does not wait.
func (b *Background[T]) Add(t T) {
	b.mu.Lock()
	b.waiting = append(b.waiting, t)
	b.added++
	b.mu.Unlock()
	chans.Notify(b.signal)
}

// Progress returns how many tasks are done, and whether that is all of them.
func (b *Background[T]) Progress() (done uint64, all bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ready, b.ready == b.added
}

// Stop makes Run return after its current task, and waits for it.
func (b *Background[T]) Stop() {
	b.quit()
	<-b.done
}

// Run runs the tasks until Stop.
func (b *Background[T]) Run(do func(*T)) {
	defer close(b.done)
	var batch []T
	for b.Ctx.Err() == nil {
		b.mu.Lock()
		b.ready += uint64(len(batch))
		batch = b.waiting
		b.waiting = nil
		b.mu.Unlock()
		for i := range batch {
			if b.Ctx.Err() != nil {
				return
			}
			do(&batch[i])
		}
		if len(batch) == 0 {
			select {
			case <-b.signal:
			case <-b.Ctx.Done():
			}
		}
	}
}

// Reissued reports whether a task that failed with err needs no retry, because the machine orders it again when this node next leads or the
// broker is reopened.
func Reissued(err error) bool {
	return errors.Is(err, engine.ErrNotLeader) || errors.Is(err, engine.ErrStorage) || errors.Is(err, engine.ErrClosed)
}
