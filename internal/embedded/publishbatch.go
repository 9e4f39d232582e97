package embedded

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// publishBatch is the publisher of PublishBatch.
type publishBatch struct {
	items  []batchItem
	left   atomic.Int64
	failed atomic.Bool
	done   chan struct{} // closed when left is 0
}

type batchItem struct {
	pub     publication
	outcome atomic.Pointer[error] // written once, before left is decremented; nil: not known yet
}

func (b *Broker) PublishBatch(ctx context.Context, ms []model.Message) []error {
	_, errs := b.publishBatch(ctx, ms, nil)
	return errs
}

func (b *Broker) Submit(ctx context.Context, ms []model.Message) []backend.Submitted {
	batch, errs := b.publishBatch(ctx, ms, backend.RowStampsIn(ctx))
	all := make([]backend.Submitted, len(ms))
	for i := range all {
		p := &batch.items[i].pub
		all[i].Made = p.id
		if errs != nil && errs[i] != nil {
			all[i].Err = errs[i]
		} else {
			all[i].Acceptance = p.acceptance() // only a publication that has its outcome may be read
		}
	}
	return all
}

func (b *Broker) publishBatch(ctx context.Context, ms []model.Message, rows []model.Stamp) (*publishBatch, []error) {
	batch := &publishBatch{items: make([]batchItem, len(ms)), done: make(chan struct{})}
	batch.left.Store(int64(len(ms)))
	var run memoryRun
	ids := backend.BorrowIDSource()
	defer ids.Release()
	for i := range ms {
		p := &batch.items[i].pub
		p.broker = b
		p.owner = batch
		p.message = ms[i]
		p.id = ids.Next()
		if rows != nil {
			p.id.Stamp = new(storedStamp(rows[i]))
		}
		p.index = int32(i)
		if err := p.start(ctx, &run); err != nil {
			batch.published(p, err)
			continue
		}
		run.add(p)
	}
	run.submit()
	_, known := chans.Await(ctx, batch.done)
	if known && !batch.failed.Load() {
		return batch, nil
	}
	if !known {
		for i := range batch.items {
			batch.items[i].pub.abandon(ctx.Err())
		}
	}
	return batch, batch.outcomes(ctx.Err())
}

// stored is the nil outcome that all stored messages point to.
var stored error

func (batch *publishBatch) published(p *publication, err error) {
	if err == nil {
		batch.items[p.index].outcome.Store(&stored)
	} else {
		refused := err // a copy, so that err does not escape to the heap in the usual case
		batch.items[p.index].outcome.Store(&refused)
		batch.failed.Store(true)
	}
	if batch.left.Add(-1) == 0 {
		close(batch.done)
	}
}

// outcomes returns a snapshot of the outcome of each message; outcomes that arrive later do not change it. For a message without an outcome
// the error matches ErrUnknownOutcome and why.
func (batch *publishBatch) outcomes(why error) []error {
	errs := make([]error, len(batch.items))
	for i := range errs {
		if outcome := batch.items[i].outcome.Load(); outcome != nil {
			errs[i] = *outcome
		} else {
			errs[i] = backend.PublishError(&batch.items[i].pub.message, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, why))
		}
	}
	if cmp.Or(errs...) == nil {
		return nil // the last outcome came just as the context ended
	}
	return errs
}

// memoryRun collects consecutive publications of a batch that go to the same in-memory log, to take its lock once for all of them.
type memoryRun struct {
	replica *replica.Replica
	log     *localengine.MemoryLog // of replica; nil: the run is empty
	ps      []logapi.Proposal      // each a publication
}

// add routes p, and collects it if it goes to an in-memory log. Otherwise it proposes p at once, after the collected ones.
func (r *memoryRun) add(p *publication) {
	target := p.findReplica(r)
	if target == nil {
		return
	}
	log, _ := target.Log.Engine().(*localengine.MemoryLog)
	if log != r.log {
		r.submit()
	}
	if log == nil {
		p.proposeTo(target)
		return
	}
	r.replica = target
	r.log = log
	r.ps = append(r.ps, p)
	if len(r.ps) == localengine.MemoryBatch {
		r.submit()
	}
}

// submit proposes the collected publications. r may be nil.
func (r *memoryRun) submit() {
	if r == nil || len(r.ps) == 0 {
		return
	}
	if err := r.replica.Log.OrGone(r.log.ProposeAll(r.ps)); err != nil {
		for _, p := range r.ps {
			if p, ok := p.(*publication); ok {
				p.proposalFailed(err)
			}
		}
	}
	r.log = nil
	r.ps = r.ps[:0]
}
