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

// syncPublish is the publisher of a Publish that is not in an autoBatch. It is pooled.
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
		w.pub.broker.syncPublishes.Put(w)
		return err
	}
	// w does not return to the pool, because its outcome may still arrive.
	w.pub.abandon(ctx.Err())
	if len(w.outcome) > 0 {
		return <-w.outcome
	}
	return unknownOutcome(ctx, m)
}

// Publish adds m to an autoBatch if many goroutines publish at once. Otherwise m becomes a publication, which lists the further steps.
func (b *Broker) Publish(ctx context.Context, m model.Message) (generatedID model.MessageID, err error) {
	var t slotRef
	if b.batcher.canBatch(b, &m) {
		t = b.joinBatch(ctx, &m)
	}
	if t.batch == nil {
		return b.publishAlone(ctx, &m)
	}
	if t.wait == waitOnCond { // not in a helper, since each stack frame costs a cache miss when the caller wakes
		t.batch.woken.Wait()
		if t.batch.allStored() {
			return t.id, nil
		}
	}
	return t.id, t.await(ctx, &m)
}

// publishAlone publishes m outside any batch, and waits for the outcome.
func (b *Broker) publishAlone(ctx context.Context, m *model.Message) (generatedID model.MessageID, err error) {
	w := b.newSyncPublish(m)
	p := &w.pub
	p.id = backend.NewMessageID()
	if err := p.start(ctx, nil); err != nil {
		p.message = model.Message{}
		b.syncPublishes.Put(w)
		return generatedID, err
	}
	generatedID = p.id
	p.submit()
	return generatedID, w.result(ctx, m)
}

func (b *Broker) newSyncPublish(m *model.Message) *syncPublish {
	w, ok := b.syncPublishes.Get().(*syncPublish)
	if !ok {
		w = &syncPublish{outcome: make(chan error, 1)}
	}
	w.pub.owner = w
	w.pub.broker = b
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

func (b *Broker) PublishAsync(ctx context.Context, m model.Message) *backend.Confirm {
	return b.publishAsync(ctx, &m, false)
}

func (b *Broker) TryPublish(ctx context.Context, m model.Message) *backend.Confirm {
	return b.publishAsync(ctx, &m, true)
}

func (b *Broker) AwaitRoom(ctx context.Context) error {
	ctx = b.Guard.Shield(ctx)
	if err := b.Gate.Acquire(ctx, 0, false); err != nil {
		return err
	}
	b.Gate.Release(0)
	return b.Replicas.First.Log.AwaitSpace(ctx)
}

func (b *Broker) publishAsync(ctx context.Context, m *model.Message, failFast bool) *backend.Confirm {
	a := newAsyncPublish()
	p := &a.pub
	p.broker = b
	p.owner = a
	p.message = *m
	p.failFast = failFast
	if err := p.start(ctx, nil); err != nil {
		p.message = model.Message{}
		a.confirm.Resolve(err)
	} else {
		p.borrowed = !p.fromAMQP // package amqp reuses nothing
		p.submit()
	}
	return &a.confirm
}

// blockConfirms is how many Confirms are allocated together. One allocation each would cost the publisher more than all its other work. The
// price is that a retained Confirm keeps its whole block in memory.
const blockConfirms = 18

var confirmBlocks = sync.Pool{New: func() any { return new(confirmBlock) }}

type confirmBlock struct {
	rest []asyncPublish
	ids  backend.IDSource // borrowing one for each publish would cost more than its ID
}

// newAsyncPublish returns an asyncPublish that has only its generated ID.
func newAsyncPublish() *asyncPublish {
	b, _ := confirmBlocks.Get().(*confirmBlock) // the pool holds nothing else
	if len(b.rest) == 0 {
		b.rest = make([]asyncPublish, blockConfirms)
	}
	c := &b.rest[0]
	b.rest = b.rest[1:]
	c.pub.id = b.ids.Next()
	confirmBlocks.Put(b)
	return c
}
