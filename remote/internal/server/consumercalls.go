package server

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

var errOutOfRange = engine.Invalid("Delivery", "is not one of this consumer, or an argument is out of range")

// handleConsumer is like handle, for a call on the consumer that id returns. Behind the consumer of a Get is one backend consumer that all
// clients share, so only calls with anyKind are allowed on it.
func handleConsumer[A, R any](
	call protocol.Call[A, R], anyKind bool, id func(A) uint64, f func(*consumer, context.Context, A) (R, error),
) {
	handle(call, atOnce, func(c *session, ctx context.Context, args A) (result R, _ error) {
		d := c.find(id(args))
		if d == nil || d.pulled != nil && !anyKind {
			return result, backend.ErrStaleDelivery
		}
		result, err := f(d, ctx, args)
		return result, d.withholdIfCutOff(ctx, err)
	})
}

// handleWait is like handleConsumer, for a call that has no other argument and no result.
func handleWait(call protocol.Call[protocol.Consumer, protocol.None], f func(*consumer, context.Context) error) {
	handleConsumer(call, false, consumerOf, func(d *consumer, ctx context.Context, _ protocol.Consumer) (protocol.None, error) {
		return protocol.None{}, f(d, ctx)
	})
}

func consumerOf(a protocol.Consumer) uint64 { return a.Consumer }

func init() {
	handle(protocol.Attach, afterPublishes, (*session).attach)
	handle(protocol.AttachExtending, afterPublishes, (*session).attachExtending)
	handle(protocol.Get, largeResult, (*session).get)
	handle(protocol.Resolve, afterPublishes, func(c *session, ctx context.Context, a protocol.Resolving) ([]string, error) {
		return c.backend.Resolve(ctx, a.Queue)
	})
	handle(protocol.FindInbox, afterPublishes, func(c *session, ctx context.Context, a protocol.Queue) (in protocol.Inbox, err error) {
		err = c.checkLock(ctx, a.Queue)
		if err == nil {
			in.First, in.Count, err = c.backend.FindInbox(ctx, a.Queue)
		}
		return in, err
	})
	settling := func(a protocol.Settling) uint64 { return a.Consumer }
	handleConsumer(protocol.Settle, true, settling, (*consumer).settle)
	handleConsumer(protocol.Extend, true, settling, (*consumer).extend)
	handleConsumer(protocol.AckAndPublish, true, func(a protocol.AckedTransaction) uint64 { return a.Consumer }, (*consumer).ackAndPublish)
	handle(protocol.Seen, atOnce, (*session).seen)
	handleConsumer(protocol.Peers, true, consumerOf, func(d *consumer, _ context.Context, _ protocol.Consumer) (protocol.PeerCount, error) {
		n, room := d.Peers()
		return protocol.PeerCount{Count: n, Room: room}, nil
	})
	handleConsumer(protocol.StandAside, false, func(a protocol.StandingAside) uint64 { return a.Consumer }, (*consumer).standAside)
	handleConsumer(protocol.Close, true, func(a protocol.Closing) uint64 { return a.Consumer },
		func(d *consumer, _ context.Context, a protocol.Closing) (protocol.None, error) {
			d.s.unregister(d)
			if a.Leave && d.leased != nil && d.relayed {
				d.leave(a.Lost)
				return protocol.None{}, nil
			}
			return protocol.None{}, d.close(a.Lost)
		})
	handleWait(protocol.CatchUp, func(d *consumer, _ context.Context) error { d.CatchUp(); return nil })
	handleConsumer(protocol.Probe, false, func(a protocol.Probing) uint64 { return a.Consumer },
		func(d *consumer, ctx context.Context, a protocol.Probing) (protocol.None, error) {
			return protocol.None{}, d.Probe(ctx, a.Overlay)
		})
	handleWait(protocol.AwaitSteps, func(d *consumer, ctx context.Context) error {
		d.AwaitSteps()
		return d.awaitSent(ctx)
	})
	handleWait(protocol.Stop, func(d *consumer, _ context.Context) error { <-d.Stop(); return nil })
	handleWait(protocol.Cancel, func(d *consumer, ctx context.Context) error { return d.Cancel(ctx) })
	handleConsumer(protocol.Resize, false, func(a protocol.Resizing) uint64 { return a.Consumer }, (*consumer).resize)
	handleWait(protocol.WatchDrain, func(d *consumer, ctx context.Context) error { return d.Drain(ctx) })
	handlers[protocol.WatchDrain.Name] = handler{order: asWatch, run: handlers[protocol.WatchDrain.Name].run}
}

func (d *consumer) settle(ctx context.Context, a protocol.Settling) (bool, error) {
	if !d.canSettle(&a.Settlement) {
		return false, errOutOfRange
	}
	accepted, err := d.Settle(ctx, a.Settlement)
	if accepted && d.pulled != nil {
		d.s.unregister(d)
	}
	return accepted, err
}

func (d *consumer) extend(_ context.Context, a protocol.Settling) (model.Instant, error) {
	t, by := a.Settlement.Ticket, a.Settlement.Pause
	if !d.holds(t) || !canExtend(by) {
		return 0, errOutOfRange
	}
	if err := d.Check(t); err != nil {
		return 0, err
	}
	return d.Extend(t, by)
}

func (d *consumer) ackAndPublish(ctx context.Context, a protocol.AckedTransaction) (none protocol.None, err error) {
	if !d.holds(a.Ack.Ticket) || len(a.Ack.Result) > model.MaxLargeValueBytes {
		return none, errOutOfRange
	}
	err = d.s.mayPublishAll(a.Messages)
	if err == nil {
		err = d.Check(a.Ack.Ticket)
	}
	if err == nil {
		err = d.s.backend.AckAndPublish(ctx, d.Consumer, a.Ack, a.Messages)
	}
	if err == nil {
		d.s.published.Add(uint64(len(a.Messages)))
		if d.pulled != nil {
			d.s.unregister(d)
		}
	}
	return none, err
}

func (d *consumer) standAside(_ context.Context, a protocol.StandingAside) (protocol.None, error) {
	d.attaching.Lock()
	defer d.attaching.Unlock()
	if d.credit || d.closed.Load() {
		return protocol.None{}, errOutOfRange
	}
	d.intake.aside = a.Aside
	return protocol.None{}, d.Suspend(a.Aside || d.intake.away.Load())
}

func (d *consumer) resize(ctx context.Context, a protocol.Resizing) (protocol.None, error) {
	if d.credit || a.Prefetch < 1 || a.Prefetch > model.MaxPrefetch {
		return protocol.None{}, errOutOfRange
	}
	return protocol.None{}, d.Resize(ctx, a.Prefetch)
}

func (c *session) seen(_ context.Context, a protocol.Seeing) (bool, error) {
	c.mu.Lock()
	from := c.inboxes[a.Queue]
	c.mu.Unlock()
	if d := c.find(a.Consumer); d != nil {
		from = d.Consumer
	}
	switch {
	case from == nil:
		return false, backend.ErrStaleDelivery
	case from.Settings().Inbox.Window == 0 && from.Err() == nil:
		return false, backend.ErrNoInbox
	}
	return from.Seen(a.ID)
}
