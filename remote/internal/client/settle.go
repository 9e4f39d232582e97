package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// deliveryStates tracks the deliveries that a consumer has handed out. Its maps are nil until they are needed.
type deliveryStates struct {
	over     map[deliveryKey]backend.Withdrawal // deliveries that the queue has ended; NotWithdrawn if the client does not know why
	ackedTo  [2]uint64                          // the highest tags acked by AckUpTo, in the queue and in its overlay
	lastRead uint64                             // the highest tag read from the queue itself, not from its overlay
	requeues map[deliveryKey]chan struct{}

	abandoned backend.Abandoned[deliveryKey] // limits over

	// With an overlay, the tags that users see differ from those of the tickets.
	publicTags map[deliveryKey]uint64 // only for unsettled deliveries whose tags differ
}

var errAborted = errtext.Errorf("%w: %w", backend.ErrStaleDelivery, backend.ErrAborted)

func (d *consumer) Check(t backend.Ticket) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.checkLocked(t)
}

// checkLocked runs twice for each ack, so it leaves noticing a suspension to the timers and to Read. A queue ignores a late settlement.
func (d *consumer) checkLocked(t backend.Ticket) error {
	ended := d.ended
	if d.pulled && ended == nil && d.lease == nil {
		d.s.mu.Lock()
		ended = d.s.ended
		d.s.mu.Unlock()
	}
	switch why := d.over[keyOf(t)]; {
	case ended == nil && d.expiredAtLocked(d.c.leaseClock.unchecked()):
		return backend.ErrStaleDelivery
	case ended == nil && t.Tag <= d.ackedTo[side(t.Overlay)]:
		return backend.ErrUnknownDelivery
	case ended == nil && why == backend.ByAbort:
		return errAborted
	case ended == nil && why != backend.NotWithdrawn:
		return backend.ErrStaleDelivery
	case ended == nil:
		return nil
	case errors.Is(ended, engine.ErrClosed):
		return backend.ErrUnknownDelivery
	case errors.Is(ended, backend.ErrOtherBroker):
		return errtext.Errorf("%w: %w", backend.ErrStaleDelivery, backend.ErrOtherBroker)
	case errors.Is(ended, backend.ErrSessionLost):
		return backend.ErrStaleDelivery
	}
	return ended
}

func (d *consumer) markLocked(t backend.Ticket, why backend.Withdrawal) {
	if d.over == nil {
		d.over = map[deliveryKey]backend.Withdrawal{}
	}
	d.over[keyOf(t)] = why
	delete(d.publicTags, keyOf(t))
}

// markEnded records that the queue has ended a delivery.
func (d *consumer) markEnded(t backend.Ticket) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.markLocked(t, d.over[keyOf(t)])
	d.lease.forget(t)
}

// withdrawLocked ends a delivery that the queue has withdrawn, and reports whether it had already been taken from the buffer.
func (d *consumer) withdrawLocked(t backend.Ticket, why backend.Withdrawal) (taken bool) {
	key := keyOf(t)
	d.lease.withdrew(t, why)
	if _, unread := d.contents[key]; unread {
		for _, buffered := range d.removeLocked(func(got *backend.Delivery) bool { return keyOf(got.Ticket) == key }) {
			d.commandLocked(protocol.Command{Op: protocol.OpAbandon, Settlement: backend.Settlement{Ticket: buffered}})
			return false
		}
		delete(d.contents, key)
	}
	d.markLocked(t, why)
	return true
}

// abortLocked marks a delivery as aborted. It is called after withdrawLocked, and also reports whether the delivery had been taken.
func (d *consumer) abortLocked(t backend.Ticket) (taken bool) {
	_, taken = d.over[keyOf(t)]
	if taken {
		d.markLocked(t, backend.ByAbort)
	}
	return taken
}

func (d *consumer) Withdrawn(t backend.Ticket) backend.Withdrawal {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.over[keyOf(t)]
}

func (d *consumer) Ended(held []backend.Ticket) []backend.Ticket {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(held, func(t backend.Ticket) bool {
		_, over := d.over[keyOf(t)]
		return !over
	})
}

func (d *consumer) Abandon(t backend.Ticket) {
	if !d.pulled {
		d.command(protocol.Command{Op: protocol.OpAbandon, Settlement: backend.Settlement{Ticket: t}})
	}
}

func (d *consumer) AckRemoved(t backend.Ticket, result *string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.pulled {
		d.abandonLocked(&backend.Settlement{Ticket: t, Verdict: model.SettleAck, Result: result})
	}
}

// abandonLocked replaces the settlement of a delivery that has ended. The ack of a removed message is sent nevertheless: the server refuses
// it, and tells the flow of a step that its handler has succeeded.
func (d *consumer) abandonLocked(s *backend.Settlement) {
	cmd := protocol.Command{Op: protocol.OpAbandon, Settlement: backend.Settlement{Ticket: s.Ticket}}
	if s.Succeeds() && d.over[keyOf(s.Ticket)].Removed() {
		cmd.Op = protocol.OpSettle
		cmd.Verdict = model.SettleAck
		cmd.Result = s.Result
	}
	d.commandLocked(cmd)
}

func (d *consumer) Ack(t backend.Ticket) error {
	if d.pulled {
		return errorOf(d.Settle(context.Background(), backend.Settlement{Ticket: t}))
	}
	return d.send(protocol.OpAck, backend.Settlement{Ticket: t})
}

// send queues a settlement whose caller does not wait.
func (d *consumer) send(op protocol.Op, s backend.Settlement) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.checkLocked(s.Ticket)
	if err == nil {
		delete(d.publicTags, keyOf(s.Ticket))
		d.commandLocked(protocol.Command{Op: op, Settlement: s})
	} else if errors.Is(err, backend.ErrStaleDelivery) {
		d.abandonLocked(&s)
	}
	return err
}

// Settle acks, nacks or rejects a delivery. It waits for the server if s.Sync is set, and for a delivery of Get, since only the server
// knows whether that has ended.
func (d *consumer) Settle(ctx context.Context, s backend.Settlement) (accepted bool, err error) {
	if !s.Sync && !d.pulled {
		err = d.send(protocol.OpSettle, s)
		return err == nil, err
	}
	accepted, err = settleAtServer(ctx, d, s.Ticket, &s, protocol.Settle, protocol.Settling{Consumer: d.id, Settlement: s})
	if !s.Sync && errors.Is(err, engine.ErrUnknownOutcome) {
		return true, nil // as after a crash: it may be delivered again
	}
	return accepted || err == nil || errors.Is(err, engine.ErrUnknownOutcome), err
}

// settleAtServer makes a call that ends a delivery. If the consumer ends before a server has the call, the delivery is stale. s is the
// settlement that the call makes, or nil if it does more.
func settleAtServer[A, R any](
	ctx context.Context, d *consumer, t backend.Ticket, s *backend.Settlement, call protocol.Call[A, R], args A,
) (result R, err error) {
	err = d.Check(t)
	if err != nil {
		return result, err
	}
	result, found, err := deliveryCall(ctx, d, t, true, call, args)
	unknown := errors.Is(err, engine.ErrUnknownOutcome)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pulled && (err == nil || errors.Is(err, backend.ErrStaleDelivery)) {
		d.setBusyLocked(false)
	}
	switch {
	case err == nil:
		delete(d.publicTags, keyOf(t))
	case unknown || errors.Is(err, backend.ErrStaleDelivery):
		d.markLocked(t, d.over[keyOf(t)])
	default:
		d.reopenLocked(t)
		return result, err
	}
	if d.lease != nil && s != nil && (unknown || err == nil && !s.Sync && !found) {
		d.lease.settle(s) // it may not be durable
	} else {
		d.lease.forget(t)
	}
	return result, err
}

// staleIfLost converts the error of a call to ErrStaleDelivery if the session was lost before the call was carried out.
func staleIfLost(err error) error {
	if _, lost := errors.AsType[lostError](err); lost && !errors.Is(err, engine.ErrUnknownOutcome) {
		if errors.Is(err, backend.ErrOtherBroker) {
			return errtext.Errorf("%w: %w", backend.ErrStaleDelivery, backend.ErrOtherBroker)
		}
		return backend.ErrStaleDelivery
	}
	return err
}

func (c *Client) AckAndPublish(ctx context.Context, from backend.Consumer, ack backend.AtomicAck, ms []model.Message) error {
	d, ok := from.(*consumer)
	if !ok {
		return backend.ErrUnknownDelivery
	}
	if _, err := backend.CheckAtomic(ms, int(c.maxBodyBytes.Load()), c.Clock); err != nil {
		return err
	}
	args := protocol.AckedTransaction{Consumer: d.id, Ack: ack, Messages: ms}
	return errorOf(settleAtServer(ctx, d, ack.Ticket, nil, protocol.AckAndPublish, args))
}

func (d *consumer) noteTag(key deliveryKey, public uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.credit {
		return // a pool has no AckUpTo
	}
	if d.publicTags == nil {
		d.publicTags = map[deliveryKey]uint64{}
	}
	d.publicTags[key] = public
}

func (d *consumer) AckUpTo(tag uint64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case errors.Is(d.ended, engine.ErrClosed):
		return backend.ErrUnknownDelivery
	case d.ended != nil || tag == 0:
		return d.ended
	case d.expiredLocked():
		return backend.ErrStaleDelivery
	}
	before := d.ackedTo
	own := tag // public tags ascend, and are never below those of the queue's tickets
	for key, public := range d.publicTags {
		switch {
		case public <= tag:
			delete(d.publicTags, key)
			if key.overlay() {
				d.ackedTo[1] = max(d.ackedTo[1], key.tag())
			}
		case !key.overlay():
			own = min(own, key.tag()-1)
		}
	}
	d.ackedTo[0] = max(d.ackedTo[0], min(own, d.lastRead))
	d.ackRangeLocked(before, tag)
	return nil
}

// ackRangeLocked acks the deliveries between before and ackedTo, which are those up to a public tag. A server knows only the public tags
// that it has issued itself, so after a claim the deliveries of a consumer with an overlay are acked one by one.
func (d *consumer) ackRangeLocked(before [2]uint64, public uint64) {
	l := d.lease
	singly := l != nil && l.claimedTag > 0 && d.hasOverlay
	for i := 0; l != nil && i < len(l.ledgers); i++ {
		var all []backend.Ticket
		l.ledgers[i].unsettled(before[i], d.ackedTo[i], func(t backend.Ticket) { all = append(all, t) })
		for _, t := range all {
			t.Overlay = i == 1
			if singly {
				d.commandLocked(protocol.Command{Op: protocol.OpAck, Settlement: backend.Settlement{Ticket: t}})
			} else {
				l.settle(&backend.Settlement{Ticket: t})
			}
		}
	}
	if !singly {
		d.commandLocked(protocol.Command{Op: protocol.OpAckUpTo, Settlement: backend.Settlement{Ticket: backend.Ticket{Tag: public}}})
	}
}

func (d *consumer) Requeue(t backend.Ticket) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	done := make(chan struct{})
	delete(d.contents, keyOf(t))
	d.commandLocked(protocol.Command{Op: protocol.OpRequeue, Settlement: backend.Settlement{Ticket: t}})
	if d.ended != nil || !d.liveLocked() || d.claimedErrLocked(t) != nil {
		close(done)
		return done
	}
	if d.requeues == nil {
		d.requeues = map[deliveryKey]chan struct{}{}
	}
	d.requeues[keyOf(t)] = done
	return done
}

func (d *consumer) requeuedLocked(t backend.Ticket) {
	if done := d.requeues[keyOf(t)]; done != nil {
		close(done)
		delete(d.requeues, keyOf(t))
	}
}

// Extend returns a deadline that counts from now. The server starts counting a little later, so the handler's deadline always comes first.
func (d *consumer) Extend(t backend.Ticket, by time.Duration) (model.Instant, error) {
	s := backend.Settlement{Ticket: t, Pause: by}
	if d.pulled {
		return d.extendPulled(s)
	}
	until := d.c.Clock.Now() + model.Instant(by)
	d.command(protocol.Command{Op: protocol.OpExtend, Settlement: s})
	return until, nil
}

func (d *consumer) extendPulled(s backend.Settlement) (model.Instant, error) {
	until, err := consumerCall(context.Background(), d, protocol.Extend, protocol.Settling{Consumer: d.id, Settlement: s})
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.lease.extended(s.Ticket, until)
	}
	return until, err
}

func (d *consumer) Seen(id string) (bool, error) {
	return consumerCall(context.Background(), d, protocol.Seen, protocol.Seeing{Consumer: d.id, Queue: d.info.Queue.ID, ID: id})
}
