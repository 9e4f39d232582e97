package consumer

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

var errStepsLeft = errors.New("steps are left before a message can be delivered")

// Pull takes one message for Get. It retries while the queue has steps of a long command left.
func (c *Consumer) Pull(ctx context.Context) (backend.Delivery, error) {
	for {
		if d, err := c.take(ctx); !errors.Is(err, errStepsLeft) {
			return d, err
		}
	}
}

func (c *Consumer) take(ctx context.Context) (backend.Delivery, error) {
	if err := ctx.Err(); err != nil {
		return backend.Delivery{}, err
	}
	t := &getProposal{consumer: c, ctx: ctx, done: make(chan struct{})}
	if err := c.log.Propose(t); err != nil {
		return backend.Delivery{}, err
	}
	select {
	case <-t.done:
	case <-ctx.Done():
		// The message may still be delivered, and must then be requeued at once. The goroutine ends with the answer.
		go func() {
			<-t.done
			if d, err := t.delivery(); err == nil {
				_ = c.proposeSettlement(&backend.Settlement{Ticket: d.Ticket, Verdict: model.SettleRelease}, nil)
			}
		}()
		return backend.Delivery{}, ctx.Err()
	}
	d, err := t.delivery()
	if err != nil {
		return d, err
	}
	if err := c.log.AwaitDurable(ctx, d.Ref); err != nil {
		// The error does not matter, since a log that has failed delivers no more.
		_ = c.proposeSettlement(&backend.Settlement{Ticket: d.Ticket, Verdict: model.SettleRelease}, nil)
		return backend.Delivery{}, err
	}
	return d, nil
}

// getProposal is the proposal of a machine.Take.
type getProposal struct {
	consumer *Consumer
	ctx      context.Context
	effect   machine.Effect
	err      error
	done     chan struct{} // closed by Done
}

func (t *getProposal) AppendTo(dst []byte) []byte {
	return machine.Take{Queue: t.consumer.queue.ID, Consumer: t.consumer.id}.AppendTo(dst, t.consumer.env.Now())
}

func (t *getProposal) Durable() bool { return false }

// Early implements localengine.Early.
func (t *getProposal) Early() bool { return true }

// Patience implements storage.Impatient.
func (t *getProposal) Patience() context.Context { return t.consumer.env.Guard.Shield(t.ctx) }

func (t *getProposal) Done(a logapi.Answer, err error) {
	switch {
	case err != nil:
		t.err = err
	case a.Code == machine.AnswerOK:
		t.effect, t.err = machine.DecodeDelivery(a.Data)
	case a.Code == machine.AnswerEmpty:
		t.err = backend.ErrEmpty
	case a.Code == machine.AnswerLater:
		t.err = errStepsLeft
	case a.Code == machine.AnswerHeld:
		t.err = backend.ErrHeldBack
	case a.Code == machine.AnswerGone:
		t.err = engine.ErrNotFound
	default:
		t.err = engine.ErrClosed
	}
	close(t.done)
}

func (t *getProposal) delivery() (backend.Delivery, error) {
	if t.err != nil {
		return backend.Delivery{}, t.consumer.log.OrGone(t.err)
	}
	return t.consumer.deliveryOf(&t.effect, t.consumer.state.Ahead()), nil
}
