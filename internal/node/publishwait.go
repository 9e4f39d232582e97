package node

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// waiting is the publisher of a Publish that takes no convoy. It is used again for later calls.
type waiting struct {
	outcome chan error // capacity 1; never closed
	pub     publication
}

func (w *waiting) published(_ *publication, err error) { w.outcome <- err }

// result waits for the outcome of m, which was submitted. w must not be used afterwards.
func (w *waiting) result(ctx context.Context, m *machine.Message) error {
	var err error
	known := ctx.Done() == nil
	if known {
		err = <-w.outcome // cheaper than a select
	} else {
		err, known = chans.Await(ctx, w.outcome)
	}
	if known {
		w.pub.b.waitings.Put(w)
		return err
	}
	// w does not return to the pool, because its outcome may be still to come.
	w.pub.abandon(ctx.Err())
	if len(w.outcome) > 0 {
		return <-w.outcome
	}
	return unknownOutcome(ctx, m)
}

// Publish implements backend.Proposer.
func (b *Node) Publish(ctx context.Context, m machine.Message) (made machine.MessageID, err error) {
	var t ticket
	if b.convoys.takes(b, &m) {
		t = b.takeSeat(ctx, &m)
	}
	if t.convoy == nil {
		return b.publishAlone(ctx, &m)
	}
	made = b.messageID(t.made)
	if t.role == sleeps { // here and no deeper: each frame costs a cache miss when the caller is woken
		if t.convoy.woken.Wait(); t.convoy.allStored() {
			return made, nil
		}
	}
	return made, t.await(ctx, &m)
}

func (b *Node) publishAlone(ctx context.Context, m *machine.Message) (made machine.MessageID, err error) {
	w := b.newWaiting(m)
	p := &w.pub
	if err := p.start(ctx, nil); err != nil {
		p.message = machine.Message{}
		b.waitings.Put(w)
		return made, err
	}
	made = p.id()
	p.submit()
	return made, w.result(ctx, m)
}

func (b *Node) newWaiting(m *machine.Message) *waiting {
	w, ok := b.waitings.Get().(*waiting)
	if !ok {
		w = &waiting{outcome: make(chan error, 1)}
	}
	w.pub.b, w.pub.owner, w.pub.message = b, w, *m
	return w
}

func unknownOutcome(ctx context.Context, m *machine.Message) error {
	return errtext.Errorf("publish to %.255q: %w: %w", m.Exchange, engine.ErrUnknownOutcome, ctx.Err())
}
