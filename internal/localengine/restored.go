package localengine

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// NewSkip returns a skip for the present moment. It goes by the system's clock, because the skips of different processes must be ordered.
func NewSkip() machine.Skip {
	return machine.Skip{Wall: model.Instant(clock.New(nil, nil).Shown().UnixNano()), Random: randomID()}
}

// FinishRestore is called when the machine of a restored directory has skipped its numbers. It makes that durable with a checkpoint,
// and then records that the next start need not skip again.
func (e *Engine) FinishRestore(ctx context.Context) error {
	if !e.final.persistent {
		return nil
	}
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return engine.ErrClosed
	}
	e.saving.Add(1) // Close waits for it
	e.mu.Unlock()
	defer e.saving.Done()
	if err := e.save(ctx); err != nil {
		return err
	}
	return StorageError(e.store.ClearRestored())
}

// StartedEmpty returns the directory, and whether it had no record when it was opened. It is false for a log that is not kept.
func (e *Engine) StartedEmpty() (dir string, empty bool) {
	return e.low.Dir, e.final.persistent && e.store.Recovered() == 0
}
