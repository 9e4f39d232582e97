package localengine

import (
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/storage"
)

// commit applies a batch to the machines, in runs of one replica, and calls Done of the proposals. It runs on the log's commit goroutine.
func (e *Engine) commit(batch []storage.Committed, err error) {
	if err != nil {
		e.deposeAll()
		e.fail(batch, err)
		e.endPins(StorageError(err))
		e.final.end()
		return
	}
	e.unsynced.begin(batch)
	for woken := 0; len(batch) > 0; {
		n := 1
		for n < min(len(batch), applyBatch) && batch[n].Stream == batch[0].Stream {
			n++
		}
		woken += e.apply(batch[:n])
		batch = batch[n:]
		woken = e.yieldToWoken(woken, len(batch) == 0)
	}
	if e.pins.waiting.Load() > 0 {
		e.takePins()
	}
	e.final.take(e.store)
	if e.checkpointDue() {
		e.checkpoint()
	}
}

// yieldToWoken lets the woken publishers run if there are many, since they are in the run queue of this P. last says that no more will be
// woken for now. It returns how many have not had their chance yet.
func (e *Engine) yieldToWoken(woken int, last bool) int {
	if woken < wakeBatch && (!last || woken <= applyBatch/2) {
		return woken
	}
	e.yielder.Once()
	return 0
}

// fsynced releases the deliveries and the answers that have waited for an fsync. It runs on the log's commit goroutine.
func (e *Engine) fsynced(sequence uint64, err error) {
	due := e.unsynced.advance(sequence)
	var told *Log
	for i := range due { // Deliveries come first, so that a confirmed message is visible.
		if l := due[i].log; l != told {
			l.releaseDeliveries()
			told = l
		}
	}
	woken := 0
	for i := range due {
		a := &due[i]
		woken += answer(a.proposal, a.Answer)
		a.log.finish(1)
		woken = e.yieldToWoken(woken, i == len(due)-1)
	}
	e.unsynced.drop(len(due))
	if err == nil {
		return
	}
	lost := e.unsynced.fail(StorageError(err))
	for i := range lost {
		lost[i].log.fail(lost[i].proposal, err)
	}
}

// answer calls Done of a proposal that has been applied. It returns 1 if that has woken a caller of Publish, and otherwise 0.
func answer(p logapi.Proposal, a logapi.Answer) (woken int) {
	if w, ok := p.(Waker); ok && w.Wakes() {
		woken = 1
	}
	p.Done(a, nil)
	return woken
}

// showRefused calls the optional method Refused of a proposal that has been applied, if its answer asks for that.
func showRefused(p logapi.Proposal, applied *logapi.Entry) {
	if applied.Answer.Code == 0 {
		return
	}
	if r, ok := p.(interface{ Refused(cmd []byte) }); ok {
		r.Refused(applied.Cmd)
	}
}

// proposalOf relies on the log returning the owner that Propose gave it.
func proposalOf(c *storage.Committed) logapi.Proposal {
	p, ok := c.Owner.(logapi.Proposal)
	invariant.Check(ok, "a record in the log is no proposal")
	return p
}

// applyBatch is how many commands are applied before Done is called for them. It is small, so that publishers and consumers can go on while
// the rest of a large batch is applied.
const applyBatch = 64

// wakeBatch is how many publishers are woken before the commit goroutine yields within a batch. That many mostly fit into the run queue of
// a Go scheduler P, which holds 256 goroutines.
const wakeBatch = 192

// Waker is a proposal whose Done may wake a publisher; see logapi.Proposal.
type Waker interface {
	logapi.Proposal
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
		entry.Ref = logapi.Ref(c.Pos)
		entry.Index = c.Sequence
		entry.Cmd = c.Data
		entry.Answer = logapi.Answer{}
	}
	s.m.Apply(&e.bodies, e.entries)
	e.bodies.flush()
	answered := 0
	for i := range batch {
		p := proposalOf(&batch[i])
		showRefused(p, &e.entries[i])
		if !e.unsynced.hold(s, p, &e.entries[i]) {
			woken += answer(p, e.entries[i].Answer)
			answered++
		}
	}
	s.finish(int64(answered))
	return woken
}

// fail calls Done for the proposals of a batch after the log has failed.
func (e *Engine) fail(batch []storage.Committed, err error) {
	for i := range batch {
		e.opened(batch[i].Stream).fail(proposalOf(&batch[i]), err)
	}
}

// fail calls Done for a proposal after the log has failed. It is not known whether the proposal is on disk.
func (l *Log) fail(p logapi.Proposal, cause error) {
	l.m.Lead(false)
	p.Done(logapi.Answer{}, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, StorageError(cause)))
	l.finish(1)
}

// noteFailure makes sure that commit learns of a failure of the log, which may come while no command is under way.
func (e *Engine) noteFailure(err error) {
	if errors.Is(err, storage.ErrFailed) && !e.failed.Swap(true) {
		e.store.Poke()
	}
}

// deposeAll tells the machines that the log has failed, which ends their consumers and their waits.
func (e *Engine) deposeAll() {
	for _, l := range e.openLogs() {
		l.m.Lead(false)
	}
}
