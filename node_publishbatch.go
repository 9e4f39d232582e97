package bourse

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/local"
)

// batch is the publisher of PublishBatch.
type batch struct {
	pubs    []publication
	told    []atomic.Pointer[error] // the outcomes; each is written once, before left is decremented for it. Nil: still to come
	left    atomic.Int64
	failed  atomic.Bool
	outcome chan struct{} // closed when left is 0
}

// stored is the outcome of every stored message.
var stored error

func (t *batch) published(p *publication, err error) {
	if err == nil {
		t.told[p.index].Store(&stored)
	} else {
		refused := err // a copy, so that err does not escape to the heap in the usual case
		t.told[p.index].Store(&refused)
		t.failed.Store(true)
	}
	if t.left.Add(-1) == 0 {
		close(t.outcome)
	}
}

// outcomes returns the outcome of each message as it is now, and whether any is an error. For a message without an
// outcome the error matches ErrUnknownOutcome and why. The log may deliver outcomes meanwhile; they do not change the
// result.
func (t *batch) outcomes(why error) (errs []error, failed bool) {
	errs = make([]error, len(t.told))
	for i := range errs {
		if told := t.told[i].Load(); told != nil {
			errs[i] = *told
		} else {
			errs[i] = publishError(&t.pubs[i].message, errorf("%w: %w", ErrUnknownOutcome, why))
		}
		failed = failed || errs[i] != nil
	}
	return errs, failed
}

// publishGroup collects consecutive publications of a batch that go to the same transient queue. They are proposed together.
type publishGroup struct {
	shard *shard
	log   *local.MemoryLog // of shard; nil: the company is empty
	ps    []Proposal       // each a publication
}

// add routes p. It joins the company if it goes to the same queue; otherwise it is submitted by itself.
func (c *publishGroup) add(p *publication) {
	shard := p.aim(c)
	if shard == nil {
		return
	}
	log, _ := shard.log.(*local.MemoryLog)
	if log != c.log {
		c.submit()
	}
	if log == nil {
		p.proposeTo(shard)
		return
	}
	c.shard, c.log, c.ps = shard, log, append(c.ps, p)
	if len(c.ps) == local.MemoryAtOnce {
		c.submit()
	}
}

// submit proposes the collected publications. c may be nil.
func (c *publishGroup) submit() {
	if c == nil || len(c.ps) == 0 {
		return
	}
	if err := c.shard.orGone(c.log.ProposeAll(c.ps)); err != nil {
		for _, p := range c.ps {
			if p, ok := p.(*publication); ok {
				p.proposed(err)
			}
		}
	}
	c.log, c.ps = nil, c.ps[:0]
}
