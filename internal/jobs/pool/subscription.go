package pool

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
)

// subscription is one consumer of a Work, attached to a queue or a shard. It is also that consumer's backend.Listener.
type subscription struct {
	Receiver     // fixed after Attach, like all fields before suspended
	w            *Work
	name         string // of the queue as the caller gave it, even for a shard
	share        *share
	extender     *extender
	returnTimer  *returnTimer
	times        *meter.Stopwatch // handler durations
	keepsHistory bool             // when it began
	allCredits   [2]*credit       // for the queue and for its overlay; nil without a pool

	suspended    atomic.Bool  // suspend has stopped the deliveries
	stopped      atomic.Bool  // stop was called
	hasOverlay   atomic.Bool  // the OverlayAttached event has come
	handedOverIn atomic.Int64 // the last period in which handOver has suspended the deliveries

	subTurn   // guarded by turns.mu
	subCredit // guarded by pool.mu
}

// newSubscription attaches a consumer to queue, which is name or one of its shards.
func (w *Work) newSubscription(ctx context.Context, name, queue string, s *share) (*subscription, error) {
	sub := &subscription{Receiver: Receiver{Signal: w.signal}, w: w, name: name, share: s}
	opts := backend.AttachOptions{Prefetch: int32(w.Prefetch), Priority: int32(w.Priority)}
	if p := w.pool; p != nil {
		sub.allCredits = [2]*credit{p.newCredit(sub, false), p.newCredit(sub, true)}
		opts.Credit = p.initial
	}
	if err := sub.Attach(ctx, w.Source, queue, opts, sub); err != nil {
		return nil, err
	}
	sub.extender = newExtender(sub)
	sub.returnTimer = newReturnTimer(sub)
	sub.times = w.HandlerTimes(sub.Info.Queue.ID)
	sub.keepsHistory = sub.Info.Queue.KeepsHistory()
	return sub, nil
}

// creditOf returns the credit that counts a delivery, or nil if the Work has no pool.
func (sub *subscription) creditOf(t backend.Ticket) *credit {
	if t.Overlay {
		return sub.allCredits[1]
	}
	return sub.allCredits[0]
}

func (sub *subscription) Wake() {
	if p := sub.w.pool; p == nil || !p.warm.wake() {
		sub.Signal.Wake()
	}
}

// Ended cancels all handlers of the Work, because the deliveries of this subscription are being requeued. For the exception, see
// Work.survives.
func (sub *subscription) Ended(err error) {
	w := sub.w
	w.slots.lateSuccesses.possible.Store(true)
	if w.survives(sub, err) {
		return
	}
	w.mu.Lock()
	if w.lost == nil {
		w.lost = err
		w.lostIn = sub
		w.interrupted = len(w.running) > 0
	}
	w.mu.Unlock()
	w.cancelHandlers(err)
}

func (sub *subscription) Notify(e backend.Event, t backend.Ticket) {
	if e == backend.Withdrew {
		sub.w.slots.lateSuccesses.possible.Store(true)
	}
	switch c := sub.creditOf(t); {
	case e == backend.Aborted:
		sub.withHandler(t, func(h *handlerContext) { h.end(backend.ErrAborted) })
	case e == backend.Lost:
		sub.withHandler(t, func(h *handlerContext) { h.end(backend.ErrDeliveryLost) })
	case e == backend.NotExtended:
		sub.withHandler(t, (*handlerContext).notExtended)
	case e == backend.HandOver:
		sub.w.handsOver.Store(true)
		sub.w.stopIntake()
	case c != nil:
		c.notify(e, t)
	}
}

// Grace implements backend.Graceful.
func (sub *subscription) Grace() time.Duration { return max(sub.w.Grace, 1) }

// withHandler calls f with the context of the handler that has the delivery, if any.
func (sub *subscription) withHandler(t backend.Ticket, f func(*handlerContext)) {
	sub.w.mu.Lock()
	defer sub.w.mu.Unlock()
	for _, h := range sub.w.running {
		if u := h.unacked; u.sub == sub && u.Ticket.Tag == t.Tag && u.Ticket.Overlay == t.Overlay {
			f(h)
		}
	}
}

// stop ends the flow of deliveries. The channel is closed once the queue knows.
func (sub *subscription) stop() <-chan struct{} {
	sub.stopped.Store(true)
	return sub.Consumer.Stop()
}

func (sub *subscription) poll(j *Job, limit int) (bool, error) {
	got, err := sub.Consumer.Take(j.taken[:0], limit)
	return len(got) > 0, sub.Describe("next", err)
}

// read reads the message of the delivery in j. If the delivery has ended meanwhile, j.Unacked stays nil and there is no error.
func (sub *subscription) read(j *Job) error {
	err := sub.w.Read(sub.Consumer, &j.taken[0], j)
	if err == nil {
		j.Unacked.sub = sub
	} else if errors.Is(err, backend.ErrStaleDelivery) {
		err = nil
	}
	return sub.Describe("next", err)
}

// next waits for the next job of a Work that has no other subscription and no pool.
func (sub *subscription) next(ctx context.Context, j *Job) error {
	for j.Unacked == nil {
		if err := sub.Interrupted(ctx); err != nil {
			return err
		}
		ok, err := sub.poll(j, 1)
		if ok {
			err = sub.read(j)
		} else if err == nil {
			sub.Wait(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// takeOnlyJob reads the job of a WorkOne, if there is one. The queue delivers nothing after it.
func (sub *subscription) takeOnlyJob(j *Job) error {
	awaitSteps := func() (struct{}, error) { // a queue without a majority keeps it waiting
		sub.Consumer.AwaitSteps()
		return struct{}{}, nil
	}
	if _, _, err := backend.Within(sub.w.ctx, sub.w.Source, awaitSteps); err != nil {
		return err
	}
	if ok, err := sub.poll(j, 1); !ok {
		return err
	}
	<-sub.stop()
	err := sub.read(j)
	if j.Unacked != nil {
		sub.w.mu.Lock()
		sub.w.handled = true
		sub.w.mu.Unlock()
	}
	return err
}

// renew restarts the ack deadline of a delivery that has spent a tenth of it waiting for a handler.
func (sub *subscription) renew(u *Unacked) {
	if whole := sub.extender.ackDeadline(); u.Deadline()-sub.w.Clock.Now() < model.Instant(whole-whole/10) {
		_ = u.Extend(whole) // after an error the old deadline holds
	}
}

// othersHaveRoom reports whether the queue could deliver to another consumer now.
func (sub *subscription) othersHaveRoom() bool {
	_, room := sub.Consumer.Peers()
	return room
}

// suspend stops the deliveries to sub, so that the messages which it requeues go to other consumers. Once the queue knows, meanwhile runs
// on a new goroutine. After that the deliveries resume, and resumed is closed. The result is nil if sub is already suspended, or the Work
// is closing.
func (sub *subscription) suspend(meanwhile func()) (resumed <-chan struct{}) {
	if !sub.suspended.CompareAndSwap(false, true) {
		return nil
	}
	done := make(chan struct{})
	if !sub.w.spawn(func() {
		defer close(done)
		if p := sub.w.pool; p != nil { // the pool gives no credit to a suspended subscription
			p.step()
			meanwhile()
			sub.suspended.Store(false)
			p.wake()
			return
		}
		_ = sub.Consumer.Suspend(true) // after an error this consumer may get the same messages again
		meanwhile()
		for sub.Consumer.Suspend(false) != nil && sub.w.sleep(retryPrefetch) {
		}
		sub.suspended.Store(false)
	}) {
		return nil
	}
	return done
}

// park requeues the buffer of sub, and suspends its deliveries until wanted is closed. The result is that of suspend.
func (sub *subscription) park(wanted <-chan struct{}) (resumed <-chan struct{}) {
	return sub.suspend(func() {
		sub.Consumer.RequeueBuffered()
		select {
		case <-wanted:
		case <-sub.w.closing:
		}
	})
}

// retryPrefetch is the backoff after the log has refused to restore a prefetch.
const retryPrefetch = time.Second
