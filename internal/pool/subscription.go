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

// lane is one consumer of a Work, attached to a queue or a shard. It is also that consumer's backend.Listener.
type lane struct {
	Receiver   // fixed after Attach, like all fields before aside
	w          *Work
	name       string // of the queue as the caller gave it, even for a shard
	extender   *extender
	times      *meter.Stopwatch // handler durations
	allCredits [2]*credit       // for the queue and for its overlay; nil without a pool

	aside      atomic.Bool  // standAside has suspended deliveries
	stopped    atomic.Bool  // stop was called
	hasOverlay atomic.Bool  // the OverlayAttached event has come
	stoodAside atomic.Int64 // the last period in which handOver stood aside

	laneTurn   // guarded by turns.mu
	laneCredit // guarded by pool.mu
}

// newLane attaches a consumer to queue, which is name or one of its shards.
func (w *Work) newLane(ctx context.Context, name, queue string, signal backend.Signal) (*lane, error) {
	l := &lane{Receiver: Receiver{Signal: signal}, w: w, name: name}
	opts := backend.AttachOptions{Prefetch: int32(w.Prefetch), Priority: int32(w.Priority)}
	if p := w.pool; p != nil {
		l.allCredits = [2]*credit{p.newCredit(l, false), p.newCredit(l, true)}
		opts.Credit = p.initial
	}
	if err := l.Attach(ctx, w.Source, queue, opts, l); err != nil {
		return nil, err
	}
	l.extender = newExtender(l)
	l.times = w.HandlerTimes(l.Info.Queue.ID)
	return l, nil
}

// creditOf returns the credit that counts a delivery, or nil if the Work has no pool.
func (l *lane) creditOf(t backend.Ticket) *credit {
	if t.Overlay {
		return l.allCredits[1]
	}
	return l.allCredits[0]
}

func (l *lane) Wake() { l.Signal.Wake() }

// Ended cancels all handlers of the Work, because the lane's deliveries are being requeued.
func (l *lane) Ended(err error) {
	w := l.w
	w.mu.Lock()
	if w.lost == nil {
		w.lost = err
		w.lostIn = l
		w.interrupted = len(w.running) > 0
	}
	w.mu.Unlock()
	w.cancelHandlers(err)
}

func (l *lane) Notify(e backend.Event, t backend.Ticket) {
	switch c := l.creditOf(t); {
	case e == backend.Aborted:
		l.withHandler(t, func(h *handlerContext) { h.end(backend.ErrAborted) })
	case e == backend.NotExtended:
		l.withHandler(t, func(h *handlerContext) { h.expire(0) })
	case c != nil:
		c.notify(e, t)
	}
}

// withHandler calls f with the context of the handler that has the delivery, if any.
func (l *lane) withHandler(t backend.Ticket, f func(*handlerContext)) {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	for _, h := range l.w.running {
		if d := h.lease; d.lane == l && d.Ticket.Tag == t.Tag && d.Ticket.Overlay == t.Overlay {
			f(h)
		}
	}
}

// stop ends the flow of deliveries. The channel is closed once the queue knows.
func (l *lane) stop() <-chan struct{} {
	l.stopped.Store(true)
	return l.Consumer.Stop()
}

func (l *lane) poll(j *Job, limit int) (bool, error) {
	got, err := l.Consumer.Take(j.taken[:0], limit)
	return len(got) > 0, l.Describe("next", err)
}

// read reads the message of the delivery in j. If the delivery has ended meanwhile, j gets no lease and there is no error.
func (l *lane) read(j *Job) error {
	err := l.w.Read(l.Consumer, &j.taken[0], j)
	if err == nil {
		j.Lease.lane = l
	} else if errors.Is(err, backend.ErrStaleDelivery) {
		err = nil
	}
	return l.Describe("next", err)
}

// next waits for the next job of a Work that has no other lane and no pool.
func (l *lane) next(ctx context.Context, j *Job) error {
	for j.Lease == nil {
		if err := l.Interrupted(ctx); err != nil {
			return err
		}
		ok, err := l.poll(j, 1)
		if ok {
			err = l.read(j)
		} else if err == nil {
			l.Wait(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// only reads the job of a WorkOne, if there is one. The queue delivers nothing after it.
func (l *lane) only(j *Job) error {
	l.Consumer.AwaitSteps()
	if ok, err := l.poll(j, 1); !ok {
		return err
	}
	<-l.stop()
	err := l.read(j)
	if j.Lease != nil {
		l.w.mu.Lock()
		l.w.handled = true
		l.w.mu.Unlock()
	}
	return err
}

// renew restarts the ack deadline of a delivery that has spent a tenth of it waiting for a handler.
func (l *lane) renew(d *Lease) {
	if whole := l.extender.ackDeadline(); d.Deadline()-l.w.Clock.Now() < model.Instant(whole-whole/10) {
		_ = d.Extend(whole) // after an error the old deadline holds
	}
}

// othersHaveRoom reports whether the queue could deliver to another consumer now.
func (l *lane) othersHaveRoom() bool {
	_, room := l.Consumer.Peers()
	return room
}

// standAside suspends deliveries to l, so that what it requeues goes to other consumers. Once the queue knows, meanwhile runs on a new
// goroutine. Then deliveries resume and resumed is closed. The result is nil if l already stands aside, or the Work is closing.
func (l *lane) standAside(meanwhile func()) (resumed <-chan struct{}) {
	if !l.aside.CompareAndSwap(false, true) {
		return nil
	}
	done := make(chan struct{})
	if !l.w.spawn(func() {
		defer close(done)
		if p := l.w.pool; p != nil { // the pool gives no credit to a lane that stands aside
			p.step()
			meanwhile()
			l.aside.Store(false)
			p.wake()
			return
		}
		_ = l.Consumer.StandAside(true) // after an error this consumer may get the same messages again
		meanwhile()
		for l.Consumer.StandAside(false) != nil && l.w.sleep(retryPrefetch) {
		}
		l.aside.Store(false)
	}) {
		return nil
	}
	return done
}

// park requeues the buffer of l, and suspends its deliveries until wanted is closed. The result is that of standAside.
func (l *lane) park(wanted <-chan struct{}) (resumed <-chan struct{}) {
	return l.standAside(func() {
		l.Consumer.GiveBack()
		select {
		case <-wanted:
		case <-l.w.closing:
		}
	})
}

// retryPrefetch is the backoff after the log has refused to restore a prefetch.
const retryPrefetch = time.Second
