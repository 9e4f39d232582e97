package bourse

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

var errLater = errors.New("steps are left before a message can be lent")

// pull takes one message for Get.
func (s *consumer) pull(ctx context.Context) (backend.Delivery, error) {
	for {
		if d, err := s.take(ctx); !errors.Is(err, errLater) {
			return d, err
		}
	}
}

func (s *consumer) take(ctx context.Context) (backend.Delivery, error) {
	if err := ctx.Err(); err != nil {
		return backend.Delivery{}, err
	}
	t := &taking{sub: s, ctx: ctx, done: make(chan struct{})}
	if err := s.shard.propose(t); err != nil {
		return backend.Delivery{}, err
	}
	select {
	case <-t.done:
	case <-ctx.Done():
		// The message may still be delivered, and is then released at once.
		go func() {
			<-t.done
			if d, err := t.delivery(); err == nil {
				_ = s.accept(&backend.Settlement{Ticket: d.Ticket, Verdict: machine.VerdictRelease}, nil)
			}
		}()
		return backend.Delivery{}, ctx.Err()
	}
	return t.delivery()
}

// taking is the proposal of a take.
type taking struct {
	sub  *consumer
	ctx  context.Context
	loan machine.Effect
	err  error
	done chan struct{} // closed by Done
}

func (t *taking) AppendTo(dst []byte) []byte {
	return machine.Take{Queue: t.sub.queue.ID, Consumer: t.sub.id}.AppendTo(dst, t.sub.b.now())
}

func (t *taking) Durable() bool { return false }

// Patience implements storage.Impatient.
func (t *taking) Patience() context.Context { return t.sub.b.guard.Shield(t.ctx) }

func (t *taking) Done(a Answer, err error) {
	switch {
	case err != nil:
		t.err = err
	case a.Code == machine.AnswerOK:
		t.loan, t.err = machine.DecodeLoanEffect(a.Data)
	case a.Code == machine.AnswerEmpty:
		t.err = ErrEmpty
	case a.Code == machine.AnswerLater:
		t.err = errLater
	case a.Code == machine.AnswerHeld:
		t.err = ErrHeldBack
	case a.Code == machine.AnswerGone:
		t.err = ErrNotFound
	default:
		t.err = ErrClosed
	}
	close(t.done)
}

func (t *taking) delivery() (backend.Delivery, error) {
	if t.err != nil {
		return backend.Delivery{}, t.sub.shard.orGone(t.err)
	}
	return t.sub.deliveryOf(&t.loan, instant(t.sub.shard.ahead.Load())), nil
}
