package consumer

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

var _ backend.Leased = (*Consumer)(nil)

// leaseState is fixed when a consumer is created. It is the zero value unless the consumer belongs to a client of package remote.
type leaseState struct {
	model.ClientLease
	lastTag uint64 // its own tags begin after this one, and so do those of its consumer in the overlay
}

func (c *Consumer) leased() bool { return c.lease.Length > 0 }

// prefetchCommand returns the command that changes the prefetch. An attach would bring a consumer back that another server has claimed.
func (c *Consumer) prefetchCommand(n int32) commandlog.Encoder {
	if c.leased() {
		return machine.Lookahead{Queue: c.queue.ID, Consumer: c.id, Prefetch: n}.AppendTo
	}
	return machine.Attach{Queue: c.queue.ID, Consumer: c.id, Prefetch: n}.AppendTo
}

// mayBeElected reports whether a prefetch of n can make c the single active consumer. Such a command needs an fsync, like an attach.
func (c *Consumer) mayBeElected(n int32) bool {
	return c.queue.SingleActiveConsumer && n > 0 && c.epoch.Load() == 0
}

// Claim implements backend.Leaser for a claim that is valid.
func (s *Set) Claim(ctx context.Context, def model.QueueDef, x *backend.Claim, to backend.Listener) (*Consumer, []model.TagState, error) {
	if err := s.cluster.UnlessDiskFull(ctx, s.replica.AwaitServing); err != nil {
		return nil, nil, err
	}
	c := s.newConsumer(def, x.Options, to)
	if c.id == 0 {
		return nil, nil, backend.ErrSessionLost
	}
	c.lease = leaseState{ClientLease: x.Lease, lastTag: x.LastTag}
	c.inSet.attach = attachPending
	c.inSet.lastTag = x.LastTag // a resync must not deliver again what the client holds
	s.add(c)
	s.replica.PaceFor(ctx, x.Options.Prefetch)
	answer, err := s.log.Call(ctx, commandlog.DurablyEvenIfFull, machine.Claim{
		Queue: def.ID, Consumer: c.id, ClientLease: x.Lease, Generation: x.Generation, Prefetch: x.Room, LastTag: x.LastTag, Tags: x.Tags,
	}.AppendTo)
	switch {
	case errors.Is(err, engine.ErrUnknownOutcome):
		go c.Leave(true) // the claim may still be applied; the goroutine ends with the answer of the log
		return nil, nil, err
	case err != nil:
	case answer.Code == machine.AnswerStale || c.session().Err() != nil:
		c.leaveExpelled() // the claim may have succeeded in a session that goes on
		err = backend.ErrSessionLost
	case answer.Code != machine.AnswerOK:
		err = engine.ErrNotFound
	}
	if err != nil {
		s.remove(c)
		return nil, nil, s.log.OrGone(err)
	}
	epoch, states := machine.DecodeClaimed(answer.Data)
	for i, state := range states {
		switch state { //nolint:exhaustive // only a removed message lets its handler go on
		case model.TagCancelled:
			c.unbuffer(x.Tags[i], backend.ByCancel)
		case model.TagAborted:
			c.unbuffer(x.Tags[i], backend.ByAbort)
		}
	}
	c.epoch.CompareAndSwap(0, epoch)
	c.attachAnswered()
	c.markAttached()
	return c, states, nil
}

func (c *Consumer) Sync(ctx context.Context) error {
	if _, err := c.log.Call(ctx, commandlog.DurablyEarlyEvenIfFull, machine.AppendTick); err != nil {
		return err
	}
	return c.Err() // a consumer that has ended may have refused settlements
}

func (c *Consumer) Attached() bool {
	if !c.id.OfNode() {
		return !c.env.Ownership.Lapsed() && !c.env.Ownership.Replaced()
	}
	return c.session().Err() == nil && c.cluster.OwnsDelivery(c.id, model.Never)
}

func (c *Consumer) Leave(lost bool) {
	// After an error the consumer becomes unclaimed with the session of this broker.
	c.closing.Do(func() {
		c.bequeathLease()
		c.closeErr = c.closeUnlessHung(lost, machine.Leave{Queue: c.queue.ID, Consumer: c.id, Failed: lost}.AppendTo)
	})
}
