package localengine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/storage"
)

// commit applies a batch to the machines, in runs of one replica, and calls Done of the proposals. It runs on the log's commit goroutine.
func (e *Engine) commit(batch []storage.Committed, err error) {
	if err != nil {
		e.fail(batch, err)
		e.endPins(StorageError(err))
		e.final.end()
		return
	}
	for woken := 0; len(batch) > 0; {
		n := 1
		for n < min(len(batch), applyBatch) && batch[n].Stream == batch[0].Stream {
			n++
		}
		woken += e.apply(batch[:n])
		batch = batch[n:]
		if woken >= wakeBatch || len(batch) == 0 && woken > applyBatch/2 {
			e.yielder.Once() // the woken publishers are in the run queue of this P, so let them run
			woken = 0
		}
	}
	if e.pins.waiting.Load() > 0 {
		e.takePins()
	}
	e.final.take(e.store)
	if e.checkpointDue() {
		e.checkpoint()
	}
}

// proposalOf relies on the log returning the owner that Propose gave it.
func proposalOf(c *storage.Committed) engine.Proposal {
	p, ok := c.Owner.(engine.Proposal)
	invariant.Check(ok, "a record in the log is no proposal")
	return p
}

// applyBatch is how many commands are applied before Done is called for them. It is small, so that publishers and consumers can go on while
// the rest of a large batch is applied.
const applyBatch = 64

// wakeBatch is how many publishers are woken before the commit goroutine yields within a batch. That many mostly fit into the run queue of
// a Go scheduler P, which holds 256 goroutines.
const wakeBatch = 192

// Waker is a proposal whose Done may wake a publisher. The engine yields to publishers after it has woken many.
type Waker interface {
	engine.Proposal
	Wakes() bool
}

// opened returns the log of an open replica.
func (e *Engine) opened(replica uint64) *Log {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.replicas[replica]
}

// apply returns how many callers of Publish it has woken.
func (e *Engine) apply(batch []storage.Committed) (woken int) {
	s := e.opened(batch[0].Stream)
	e.entries = slices.Grow(e.entries[:0], len(batch))[:len(batch)]
	for i := range batch {
		c, entry := &batch[i], &e.entries[i]
		entry.Ref = engine.Ref(c.Pos)
		entry.Index = c.Sequence
		entry.Cmd = c.Data
		entry.Answer = engine.Answer{}
	}
	s.m.Apply(&e.bodies, e.entries)
	e.bodies.flush()
	for i := range batch {
		switch answer := e.entries[i].Answer; p := batch[i].Owner.(type) {
		case Waker:
			if p.Wakes() {
				woken++
			}
			p.Done(answer, nil)
		default:
			proposalOf(&batch[i]).Done(answer, nil)
		}
	}
	s.finish(int64(len(batch)))
	return woken
}

// fail calls Done for the proposals of a batch after the log has failed. It is not known whether they are on disk.
func (e *Engine) fail(batch []storage.Committed, err error) {
	err = errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, StorageError(err))
	for i := range batch {
		s := e.opened(batch[i].Stream)
		s.m.Lead(false)
		proposalOf(&batch[i]).Done(engine.Answer{}, err)
		s.finish(1)
	}
}
