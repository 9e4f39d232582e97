package replica

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// prefetches orders the changes of a consumer's prefetch. The zero value is ready for use.
type prefetches struct {
	sending invariant.Mutex // held while a prefetch is proposed; guards closed
	closed  bool

	mu   sync.Mutex // guards open and its prefetch; leaf lock
	open *crediting // proposed and not written yet; nil: none
}

// close makes SetPrefetch do nothing from now on.
func (p *prefetches) close() {
	p.sending.Lock()
	defer p.sending.Unlock()
	p.closed = true
}

func (c *Consumer) SetPrefetch(ctx context.Context, overlay bool, n int32, resend bool) {
	c = c.of(overlay)
	pf := &c.prefetches
	pf.sending.Lock()
	defer pf.sending.Unlock()
	if pf.closed || !resend && pf.amend(n) {
		return
	}
	if c.Err() != nil || c.env.Mode.Lifetime(c.id).Err() != nil {
		return // a prefetch is an attach command, which would bring the consumer back
	}
	p := &crediting{consumer: c, prefetch: n, patience: ctx}
	if c.Replica.Local != nil {
		pf.mu.Lock()
		pf.open = p
		pf.mu.Unlock()
	}
	if err := c.Replica.Log.Propose(p); err != nil {
		p.shut()
		p.Done(engine.Answer{}, err)
	}
	c.acks.fence()
}

// amend changes the prefetch of a proposal that is not written yet, if the new varint has the same length.
func (p *prefetches) amend(n int32) bool {
	size := func(n int32) int { return (bits.Len32(uint32(n)|1) + 6) / 7 }
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open == nil || size(p.open.prefetch) != size(n) {
		return false
	}
	p.open.prefetch = n
	return true
}

// crediting is the proposal of a prefetch. The local log writes the latest value, so all handlers that finish during one write share one
// command, as their acks share an ackRecord.
type crediting struct {
	consuming
	consumer *Consumer
	patience context.Context
	prefetch int32
	at       model.Instant
}

func (p *crediting) AppendTo(dst []byte) []byte {
	p.at = p.consumer.env.Now()
	return p.encode(dst)
}

func (p *crediting) encode(dst []byte) []byte {
	return machine.Attach{Queue: p.consumer.queue.ID, Consumer: p.consumer.id, Prefetch: p.prefetch}.AppendTo(dst, p.at)
}

// Seal implements storage.Sealer.
func (p *crediting) Seal(data []byte) {
	p.shut()
	p.encode(data[:0])
}

func (p *crediting) shut() {
	pf := &p.consumer.prefetches
	pf.mu.Lock()
	defer pf.mu.Unlock()
	if pf.open == p {
		pf.open = nil
	}
}

// Patience implements storage.Impatient.
func (p *crediting) Patience() context.Context { return p.consumer.env.Guard.Shield(p.patience) }

func (p *crediting) Done(_ engine.Answer, err error) {
	switch {
	case err == nil:
		p.consumer.notify(backend.Answered)
	case !errors.Is(err, engine.ErrClosed):
		p.consumer.notify(backend.PrefetchUnknown)
	}
}

func (c *Consumer) Resize(ctx context.Context, n int32) error {
	pending, err := c.beginResize(ctx, n)
	if err == nil {
		_, err = pending.Wait()
	}
	if err != nil {
		return c.Replica.OrGone(err)
	}
	c.resizeOverlay()
	c.Replica.Finish(ctx, c.queue.ID)
	return nil
}

// beginResize proposes the new prefetch ahead of any Pause or Close, after which an attach would undo these.
func (c *Consumer) beginResize(ctx context.Context, n int32) (*PendingCall, error) {
	r := c.Replica
	c.prefetches.sending.Lock()
	defer c.prefetches.sending.Unlock()
	switch err := cmp.Or(c.Err(), ctx.Err()); {
	case err != nil:
		return nil, err
	case c.prefetches.closed || c.ending.Load():
		return nil, engine.ErrClosed
	case c.env.Mode.Lifetime(c.id).Err() != nil:
		return nil, backend.ErrCutOff
	}
	before := c.setPrefetch(n)
	r.paceFor(n)
	pending, err := r.Begin(ctx, Passing, machine.Attach{Queue: c.queue.ID, Consumer: c.id, Prefetch: n}.AppendTo)
	if err != nil {
		c.setPrefetch(before)
	}
	return pending, err
}

func (c *Consumer) setPrefetch(n int32) (before int32) {
	r := c.Replica
	r.mu.Lock()
	defer r.mu.Unlock()
	before = c.prefetch.Swap(n)
	if r.consumers[c.id] == c {
		r.prefetch += int(n - before)
	}
	return before
}

func (c *Consumer) StandAside(aside bool) error {
	if aside {
		c.aside.Store(true)
		c.rebalance()
		return c.awaitPrefetch(0)
	}
	if !c.halted.Load() && c.Err() == nil {
		if err := c.awaitPrefetch(c.prefetch.Load()); err != nil {
			return err
		}
	}
	c.aside.Store(false)
	c.rebalance()
	if c.halted.Load() && c.Err() == nil { // Pause may have come before that prefetch
		c.shut()
	}
	return nil
}

// awaitPrefetch sets the prefetch and waits for the answer.
func (c *Consumer) awaitPrefetch(n int32) error {
	attach := machine.Attach{Queue: c.queue.ID, Consumer: c.id, Prefetch: n}
	_, pending, err := c.Replica.callUnlessStopped(c.env.Mode.Lifetime(c.id), Lazily, attach.AppendTo)
	if pending != nil { // nothing is delivered before the group has applied it
		return nil
	}
	return err
}
