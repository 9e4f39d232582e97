package localengine

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/boursemq/bourse/storage"
)

// Compact shrinks the directory to about the size of its contents.
func (e *Engine) Compact(ctx context.Context) error {
	var saving error
	err := e.store.Shrink(func() error {
		saving = e.save(ctx)
		return saving
	})
	e.noteFailure(err)
	return cmp.Or(saving, StorageError(err))
}

// save writes a checkpoint of the state during the call. If a later checkpoint is being written it waits for that instead.
func (e *Engine) save(ctx context.Context) error {
	p, err := e.pin(ctx)
	if err != nil {
		return err
	}
	p.pinned.Unpin()
	err = e.store.WriteCheckpoint(p.pinned.Mark, p.state)
	switch {
	case err == nil:
		e.size.Store(p.state.bytes)
		e.saved.Add(1)
	case errors.Is(err, storage.ErrSuperseded):
		err = nil
	}
	return StorageError(err)
}

// Close writes a checkpoint if that is cheap. It is worthwhile because corruption of the log after the newest checkpoint prevents the whole
// directory from opening, while corruption before it costs a single message.
//
// A checkpoint is cheap if its size is at most max(log that an open would replay without it, finalCheckpointFree). It is never larger than
// finalCheckpointMax, which limits the time as well: a disk that writes 20 MB a second needs less than half a second. If the disk hangs,
// Close blocks, as it does for the end of the log.
const (
	finalCheckpointFree       = 256 << 10
	finalCheckpointMax        = 8 << 20
	checkpointBytesPerMessage = 12 // approximate bytes of a checkpoint for each message
)

// finalMark passes the log position for the last checkpoint to Close. The log gives out such a mark only on its own goroutine.
type finalMark struct {
	persistent bool // fixed after Open: the directory outlives the engine, and may be written to
	asked      atomic.Pointer[chan storage.Mark]
}

// take sends the mark to Close, if that waits for it. It runs between two batches.
func (p *finalMark) take(store *storage.Log) {
	if asked := p.asked.Swap(nil); asked != nil {
		*asked <- store.Mark() // the channel has room for one
	}
}

// end tells Close that there will be no mark.
func (p *finalMark) end() {
	if asked := p.asked.Swap(nil); asked != nil {
		close(*asked)
	}
}

// writeFinalCheckpoint runs in Close, when all replicas are closed and no other checkpoint is being written. An error is logged only at
// Debug, because without this checkpoint the next open just replays more.
func (e *Engine) writeFinalCheckpoint() {
	tail := e.store.SinceCheckpoint()
	stats := e.store.Stats()
	limit := min(max(tail, finalCheckpointFree), finalCheckpointMax)
	e.mu.Lock()
	running := e.running
	state := &checkpoint{}
	for id, had := range e.unopened {
		if had.closed == nil {
			running = false // only the machine of that replica knows which messages it refers to
			break
		}
		state.replicas = append(state.replicas, savedReplica{id, had.closed})
	}
	e.mu.Unlock()
	size := stats.Live * checkpointBytesPerMessage
	if !e.final.persistent || !running || tail == 0 || stats.Failed || stats.Full || stats.Low || size > limit {
		return
	}
	asked := make(chan storage.Mark, 1)
	e.final.asked.Store(&asked)
	e.store.Poke()
	mark, ok := <-asked
	if !ok {
		return // the log has failed, and Close returns that error
	}
	if err := e.store.WriteCheckpoint(mark, &limitedWriterTo{from: state, left: limit}); err != nil {
		e.log.Debug("no checkpoint was written by Close", "err", err)
		return
	}
	e.saved.Add(1)
}

// limitedWriterTo writes what from writes, and fails if that is more than left bytes.
type limitedWriterTo struct {
	from io.WriterTo
	left int64
	w    io.Writer
}

func (l *limitedWriterTo) WriteTo(w io.Writer) (int64, error) {
	l.w = w
	return l.from.WriteTo(l)
}

func (l *limitedWriterTo) Write(b []byte) (int, error) {
	l.left -= int64(len(b))
	if l.left < 0 {
		return 0, errCheckpointTooLarge
	}
	return l.w.Write(b)
}

var errCheckpointTooLarge = errors.New("the checkpoint would be larger than the log that it replaces")

// checkpointDue reports whether the log has grown enough for a checkpoint, or one would free space.
func (e *Engine) checkpointDue() bool {
	return e.store.SinceCheckpoint() >= max(e.checkpointBytes, 8*e.size.Load()) || e.store.Reclaimable() > 0
}

// checkpoint starts to write the state of the machines, unless a checkpoint is already being written. The state is captured here, between
// two batches, and written in the background.
//
// A log in memory is never opened again. Its checkpoints only let it free segments, so they are empty.
func (e *Engine) checkpoint() {
	if !e.busy.CompareAndSwap(false, true) {
		return
	}
	state, err := e.capture(!e.inMemory)
	if state == nil {
		e.busy.Store(false)
		if err != nil {
			e.log.Error("the state cannot be captured for a checkpoint", "err", err)
		}
		return
	}
	mark := e.store.Mark()
	go func() { // ends by itself; Close waits for it
		defer e.saving.Done()
		err := e.store.WriteCheckpoint(mark, state)
		if err == nil {
			e.size.Store(state.bytes)
			e.saved.Add(1)
		}
		e.busy.Store(false)
		if err != nil {
			e.noteFailure(err)
			e.log.Warn("no checkpoint was written", "err", err)
		} else if e.store.Reclaimable() > 0 {
			e.store.Poke() // a checkpoint may have been skipped while busy was set
		}
	}()
}

// capture takes the state of all replicas. If states is false, it returns an empty checkpoint instead. It returns nil if the engine is
// being closed, or if a replica was never opened, because then no machine knows which messages that replica refers to. If the result is not
// nil, the caller must call saving.Done.
func (e *Engine) capture(states bool) (*checkpoint, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, nil
	}
	if !states {
		e.saving.Add(1)
		return &checkpoint{}, nil
	}
	c := &checkpoint{replicas: make([]savedReplica, 0, len(e.replicas)+len(e.unopened))}
	for id, closed := range e.unopened {
		if closed.closed == nil {
			return nil, nil
		}
		c.replicas = append(c.replicas, savedReplica{id, closed.closed})
	}
	for id, s := range e.replicas {
		state, err := s.m.Snapshot()
		if err != nil {
			return nil, err
		}
		c.replicas = append(c.replicas, savedReplica{id, state})
	}
	e.saving.Add(1) // under mu, so that it comes before Close waits
	return c, nil
}
