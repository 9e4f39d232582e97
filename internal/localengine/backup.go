package localengine

import (
	"context"
	"io"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/storage"
)

// Backup writes the state at one moment during the call to w.
func (e *Engine) Backup(ctx context.Context, w io.Writer) error {
	if e.standby.Load() { // Its state is outdated.
		return backend.ErrStandby
	}
	pinned, state, err := e.pinForBackup(ctx)
	if err != nil {
		return err
	}
	defer pinned.Unpin()
	return StorageError(pinned.Backup(state, w))
}

func (e *Engine) pinForBackup(ctx context.Context) (*storage.Pinned, io.WriterTo, error) {
	redactor := e.redactor() // A later one would remove messages that the state still has.
	p, err := e.pin(ctx)
	if err != nil {
		return nil, nil, err
	}
	p.pinned.Redactor = redactor
	return p.pinned, p.state, nil
}

// pins are the backups and compactions that wait for the commit goroutine to capture the state.
type pins struct {
	waiting atomic.Int64
	mu      sync.Mutex // guards list; only the store's lock is taken under it
	list    []*pin
}

type pin struct {
	state  *checkpoint
	pinned *storage.Pinned
	err    error
	done   chan struct{} // closed when the other fields are set
}

// pin captures the state of all replicas at one moment, and keeps the files that it needs from being deleted. The caller must call Unpin.
func (e *Engine) pin(ctx context.Context) (*pin, error) {
	p := &pin{done: make(chan struct{})}
	e.pins.mu.Lock()
	e.pins.list = append(e.pins.list, p)
	e.pins.waiting.Add(1)
	e.pins.mu.Unlock()
	e.store.Poke()
	e.mu.Lock()
	closed := e.closed
	e.mu.Unlock()
	if closed {
		e.endPins(engine.ErrClosed)
	} else if e.store.Stats().Failed {
		e.endPins(engine.ErrStorage)
	}
	select {
	case <-p.done:
		return p, p.err
	case <-ctx.Done():
	}
	gaveUp := ctx.Err() // outside the lock, which the log's goroutine takes, since ctx may be user code
	e.pins.mu.Lock()
	defer e.pins.mu.Unlock()
	select {
	case <-p.done: // the state was captured at the same moment
		if p.err == nil {
			p.pinned.Unpin()
		}
	default:
		p.err = gaveUp // takePins skips it
	}
	return nil, gaveUp
}

// takePins captures the state for the waiting pins. It runs between two batches.
func (e *Engine) takePins() {
	e.pins.mu.Lock()
	defer e.pins.mu.Unlock()
	for _, p := range e.pins.list {
		if p.err == nil {
			p.state, p.err = e.capture(true)
			if p.state != nil {
				e.saving.Done() // Close need not wait for it
				p.pinned = e.store.Pin()
			} else if p.err == nil {
				p.err = engine.ErrClosed
			}
		}
		close(p.done)
	}
	e.pins.waiting.Store(0)
	e.pins.list = nil
}

// endPins fails the waiting pins.
func (e *Engine) endPins(why error) {
	e.pins.mu.Lock()
	defer e.pins.mu.Unlock()
	for _, p := range e.pins.list {
		if p.err == nil {
			p.err = why
		}
		close(p.done)
	}
	e.pins.waiting.Store(0)
	e.pins.list = nil
}
