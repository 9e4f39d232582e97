package node

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// publishBatch is the publisher of PublishBatch.
type publishBatch struct {
	items   []batchItem
	left    atomic.Int64
	failed  atomic.Bool
	outcome chan struct{} // closed when left is 0
}

type batchItem struct {
	pub  publication
	told atomic.Pointer[error] // its outcome; written once, before left is decremented for it. Nil: still to come
}

// PublishBatch implements backend.Proposer.
func (b *Node) PublishBatch(ctx context.Context, ms []machine.Message) []error {
	t := &publishBatch{items: make([]batchItem, len(ms)), outcome: make(chan struct{})}
	t.left.Store(int64(len(ms)))
	var run memoryRun
	for i := range ms {
		p := &t.items[i].pub
		p.b, p.owner, p.message, p.index = b, t, ms[i], int32(i)
		if err := p.start(ctx, &run); err != nil {
			t.published(p, err)
			continue
		}
		run.add(p)
	}
	run.submit()
	_, known := chans.Await(ctx, t.outcome)
	if known && !t.failed.Load() {
		return nil
	}
	if !known {
		for i := range t.items {
			t.items[i].pub.abandon(ctx.Err())
		}
	}
	return t.outcomes(ctx.Err())
}

// stored is the outcome of every stored message.
var stored error

func (t *publishBatch) published(p *publication, err error) {
	if err == nil {
		t.items[p.index].told.Store(&stored)
	} else {
		refused := err // a copy, so that err does not escape to the heap in the usual case
		t.items[p.index].told.Store(&refused)
		t.failed.Store(true)
	}
	if t.left.Add(-1) == 0 {
		close(t.outcome)
	}
}

// outcomes returns the outcome of each message as it is now. For a message without an outcome the error matches
// ErrUnknownOutcome and why. The log may deliver outcomes meanwhile; they do not change the result.
func (t *publishBatch) outcomes(why error) []error {
	errs := make([]error, len(t.items))
	for i := range errs {
		if told := t.items[i].told.Load(); told != nil {
			errs[i] = *told
		} else {
			errs[i] = publishError(&t.items[i].pub.message, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, why))
		}
	}
	if cmp.Or(errs...) == nil {
		return nil // the last outcome came just as the context ended
	}
	return errs
}

// memoryRun collects consecutive publications of a batch that go to the same log in memory, to take its lock once for all of them.
type memoryRun struct {
	replica *replica.Replica
	log     *local.MemoryLog  // of replica; nil: the run is empty
	ps      []engine.Proposal // each a publication
}

// add routes p. It joins the run if it goes to the same queue; otherwise it is submitted by itself.
func (c *memoryRun) add(p *publication) {
	s := p.aim(c)
	if s == nil {
		return
	}
	log, _ := s.Log.(*local.MemoryLog)
	if log != c.log {
		c.submit()
	}
	if log == nil {
		p.proposeTo(s)
		return
	}
	c.replica, c.log, c.ps = s, log, append(c.ps, p)
	if len(c.ps) == local.MemoryAtOnce {
		c.submit()
	}
}

// submit proposes the collected publications. c may be nil.
func (c *memoryRun) submit() {
	if c == nil || len(c.ps) == 0 {
		return
	}
	if err := c.replica.OrGone(c.log.ProposeAll(c.ps)); err != nil {
		for _, p := range c.ps {
			if p, ok := p.(*publication); ok {
				p.proposed(err)
			}
		}
	}
	c.log, c.ps = nil, c.ps[:0]
}
