package consumer

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// prefetchSender orders the changes of a consumer's prefetch. The zero value is ready for use.
type prefetchSender struct {
	sending invariant.Mutex // held while a prefetch is proposed; guards closed and widest
	closed  bool
	widest  int32 // the widest window so far

	mu   sync.Mutex        // guards open and its limits; leaf lock
	open *prefetchProposal // proposed and not written yet; nil: none
}

// close makes SetPrefetch do nothing from now on.
func (p *prefetchSender) close() {
	p.sending.Lock()
	defer p.sending.Unlock()
	p.closed = true
}

func (c *Consumer) SetPrefetch(ctx context.Context, overlay bool, n, window int32, resend bool) {
	c = c.side(overlay)
	pf := &c.prefetches
	pf.sending.Lock()
	defer pf.sending.Unlock()
	if pf.closed {
		return
	}
	c.admitWindow(window)
	if !resend && !c.mayBeElected(n) && pf.amend(n, window) {
		return
	}
	if c.Err() != nil || c.session().Err() != nil {
		return // a prefetch is set by an attach command, which would bring the detached consumer back
	}
	p := &prefetchProposal{consumer: c, prefetch: n, window: window, ctx: ctx, elects: c.mayBeElected(n)}
	if c.log.Local() != nil {
		pf.mu.Lock()
		pf.open = p
		pf.mu.Unlock()
	}
	if err := c.log.Engine().Propose(p); err != nil {
		p.freeze()
		p.Done(logapi.Answer{}, err)
	}
	c.acks.fence()
}

// amend changes the limits in a proposal that is not written yet. It returns false if there is none, or if the command would have another
// kind or length.
func (p *prefetchSender) amend(n, window int32) bool {
	size := func(n int32) int { return (bits.Len32(uint32(n)|1) + 6) / 7 }
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open == nil || size(p.open.prefetch) != size(n) || size(p.open.window) != size(window) || (p.open.window == 0) != (window == 0) {
		return false
	}
	p.open.prefetch = n
	p.open.window = window
	return true
}

// prefetchProposal is the proposal of a prefetch. The local log writes the latest value, so all handlers that finish during one write share
// one command, as their acks share an ackRecord.
type prefetchProposal struct {
	freesSpace
	consumer *Consumer
	ctx      context.Context
	prefetch int32
	window   int32
	at       model.Instant
	elects   bool // see mayBeElected
}

func (p *prefetchProposal) Durable() bool { return p.elects }

// Early implements localengine.Early.
func (p *prefetchProposal) Early() bool { return !p.elects }

func (p *prefetchProposal) AppendTo(dst []byte) []byte {
	p.at = p.consumer.env.Now()
	return p.encode(dst)
}

func (p *prefetchProposal) encode(dst []byte) []byte {
	if p.window > 0 || p.consumer.leased() { // see prefetchCommand
		both := machine.Lookahead{Queue: p.consumer.queue.ID, Consumer: p.consumer.id, Prefetch: p.prefetch, Window: p.window}
		return both.AppendTo(dst, p.at)
	}
	return machine.Attach{Queue: p.consumer.queue.ID, Consumer: p.consumer.id, Prefetch: p.prefetch}.AppendTo(dst, p.at)
}

// Seal implements storage.Sealer.
func (p *prefetchProposal) Seal(data []byte) {
	p.freeze()
	p.encode(data[:0])
}

// freeze keeps amend from changing p.
func (p *prefetchProposal) freeze() {
	pf := &p.consumer.prefetches
	pf.mu.Lock()
	defer pf.mu.Unlock()
	if pf.open == p {
		pf.open = nil
	}
}

// Patience implements storage.Impatient.
func (p *prefetchProposal) Patience() context.Context { return p.consumer.env.Guard.Shield(p.ctx) }

func (p *prefetchProposal) Done(_ logapi.Answer, err error) {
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
		return c.log.OrGone(err)
	}
	c.resizeOverlay()
	c.set.replica.FinishSteps(ctx, c.queue.ID)
	return nil
}

// beginResize proposes the new prefetch. It holds prefetchSender.sending, so that the command comes before any Pause or Close, which it
// would otherwise undo.
func (c *Consumer) beginResize(ctx context.Context, n int32) (*commandlog.PendingCall, error) {
	c.prefetches.sending.Lock()
	defer c.prefetches.sending.Unlock()
	switch err := cmp.Or(c.Err(), ctx.Err()); {
	case err != nil:
		return nil, err
	case c.prefetches.closed || c.stopping.Load():
		return nil, engine.ErrClosed
	case c.session().Err() != nil && !c.outage.outlasts:
		return nil, backend.ErrSessionLost
	}
	before := c.setPrefetch(n)
	c.set.replica.PaceFor(ctx, n)
	pending, err := c.log.Begin(ctx, commandlog.LazilyEvenIfFull, c.prefetchCommand(n))
	if err != nil {
		c.setPrefetch(before)
	}
	return pending, err
}

func (c *Consumer) setPrefetch(n int32) (before int32) {
	s := c.set
	s.state.Lock()
	defer s.state.Unlock()
	before = c.prefetch.Swap(n)
	if s.byID[c.id] == c {
		s.totalPrefetch += int(n - before)
	}
	return before
}

func (c *Consumer) Suspend(suspend bool) error {
	if suspend {
		c.suspended.Store(true)
		c.rebalance()
		return c.awaitPrefetch(0)
	}
	if !c.paused.Load() && c.Err() == nil {
		if err := c.awaitPrefetch(c.prefetch.Load()); err != nil {
			return err
		}
	}
	c.suspended.Store(false)
	c.rebalance()
	if c.paused.Load() && c.Err() == nil { // the prefetch above may have undone a concurrent Pause
		c.pauseSelf()
	}
	return nil
}

// awaitPrefetch sets the prefetch and waits for the answer.
func (c *Consumer) awaitPrefetch(n int32) error {
	how := commandlog.Lazily
	if c.mayBeElected(n) {
		how = commandlog.DurablyEvenIfFull
	}
	life := c.session()
	_, pending, err := c.log.CallUnlessStalled(life, how, c.prefetchCommand(n))
	c.postIfLapsed(life.Err() != nil && c.outage.outlasts && c.Err() == nil, c.prefetchCommand(n))
	if pending != nil { // the group is stalled, and delivers nothing before it has applied the command
		return nil
	}
	return err
}
