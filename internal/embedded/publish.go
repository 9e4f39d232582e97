package embedded

import (
	"context"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// syncPublish is the publisher of a Publish outside a convoy. It is pooled.
type syncPublish struct {
	outcome chan error // capacity 1; never closed
	pub     publication
}

func (w *syncPublish) published(_ *publication, err error) { w.outcome <- err }

// result waits for the outcome of m, which was submitted. w must not be used afterwards.
func (w *syncPublish) result(ctx context.Context, m *model.Message) error {
	var err error
	known := ctx.Done() == nil
	if known {
		err = <-w.outcome // cheaper than a select
	} else {
		err, known = chans.Await(ctx, w.outcome)
	}
	if known {
		w.pub.node.syncPublishes.Put(w)
		return err
	}
	// w does not return to the pool, because its outcome may still arrive.
	w.pub.abandon(ctx.Err())
	if len(w.outcome) > 0 {
		return <-w.outcome
	}
	return unknownOutcome(ctx, m)
}

func (n *Node) Publish(ctx context.Context, m model.Message) (made model.MessageID, err error) {
	var t ticket
	if n.convoys.takes(n, &m) {
		t = n.takeSeat(ctx, &m)
	}
	if t.convoy == nil {
		return n.publishAlone(ctx, &m)
	}
	made = n.messageID(t.made)
	if t.role == sleeps { // not in a helper: each stack frame costs a cache miss when the caller wakes
		t.convoy.woken.Wait()
		if t.convoy.allStored() {
			return made, nil
		}
	}
	return made, t.await(ctx, &m)
}

func (n *Node) publishAlone(ctx context.Context, m *model.Message) (made model.MessageID, err error) {
	w := n.newSyncPublish(m)
	p := &w.pub
	if err := p.start(ctx, nil); err != nil {
		p.message = model.Message{}
		n.syncPublishes.Put(w)
		return made, err
	}
	made = p.id()
	p.submit()
	return made, w.result(ctx, m)
}

func (n *Node) newSyncPublish(m *model.Message) *syncPublish {
	w, ok := n.syncPublishes.Get().(*syncPublish)
	if !ok {
		w = &syncPublish{outcome: make(chan error, 1)}
	}
	w.pub.owner = w
	w.pub.node = n
	w.pub.message = *m
	return w
}

func unknownOutcome(ctx context.Context, m *model.Message) error {
	return errtext.Errorf("publish to %.255q: %w: %w", m.Exchange, engine.ErrUnknownOutcome, ctx.Err())
}

// asyncPublish is the publisher of PublishAsync.
type asyncPublish struct {
	pub     publication
	confirm backend.Confirm
}

func (a *asyncPublish) published(_ *publication, err error) { a.confirm.Resolve(err) }

func (n *Node) PublishAsync(ctx context.Context, m model.Message) *backend.Confirm {
	return n.publishAsync(ctx, &m, false)
}

func (n *Node) TryPublish(ctx context.Context, m model.Message) *backend.Confirm {
	return n.publishAsync(ctx, &m, true)
}

func (n *Node) AwaitRoom(ctx context.Context) error {
	ctx = n.Guard.Shield(ctx)
	if err := n.Gate.Acquire(ctx, 0, false); err != nil {
		return err
	}
	n.Gate.Release(0)
	return n.Placement.First.Log.AwaitSpace(ctx)
}

func (n *Node) publishAsync(ctx context.Context, m *model.Message, impatient bool) *backend.Confirm {
	a := newAsyncPublish()
	p := &a.pub
	p.node = n
	p.owner = a
	p.message = *m
	p.impatient = impatient
	if err := p.start(ctx, nil); err != nil {
		p.message = model.Message{}
		a.confirm.Resolve(err)
	} else {
		p.submit()
	}
	return &a.confirm
}

// blockConfirms is how many Confirms are allocated together. One allocation each would cost the publisher more than all its other work. The
// price is that a retained Confirm keeps its whole block in memory.
const blockConfirms = 18

var confirmBlocks = sync.Pool{New: func() any { return new(confirmBlock) }}

type confirmBlock struct{ rest []asyncPublish }

func newAsyncPublish() *asyncPublish {
	b, _ := confirmBlocks.Get().(*confirmBlock) // the pool holds nothing else
	if len(b.rest) == 0 {
		b.rest = make([]asyncPublish, blockConfirms)
	}
	c := &b.rest[0]
	b.rest = b.rest[1:]
	confirmBlocks.Put(b)
	return c
}
