package bourse

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
)

// lane is one subscription of a Work.
type lane struct {
	w        *work  // fixed, as all above stoodAside
	name     string // that the caller has given
	sub      *consumer
	extender *extender
	times    *meter.Stopwatch // of the handlers

	stoodAside atomic.Int64 // the last period in which it did so for an unknown kind, see handOver

	laneTurn   // guarded by turns.mu
	laneCredit // guarded by pool.mu
}

// subscribe makes the lanes. After an error there are none.
func (w *work) subscribe(ctx context.Context) error {
	all, lanes := make([][]string, len(w.queues)), 0
	for i, q := range w.queues {
		var err error
		all[i], err = w.b.queuesOf(ctx, q.name)
		if err == nil && len(w.queues) > 1 { // before any other queue has sent messages
			_, _, err = w.b.find(ctx, all[i][0], 0)
		}
		if err != nil {
			return errorf("work on %.255q: %w", q.name, err)
		}
		lanes += len(all[i])
	}
	signal, opts := make(chan struct{}, 1), SubscribeOptions{Prefetch: w.opts.Prefetch, Priority: w.opts.Priority}
	if w.pooled {
		w.pool = newPool(w, lanes, signal)
	}
	order := make(shares, len(w.queues))
	for i, q := range w.queues {
		order[i] = &share{stride: wholeTurn / int64(q.weight)}
		for _, name := range all[i] {
			sub, err := w.b.subscribe(ctx, name, opts, signal, w.pool)
			if err != nil {
				_ = w.unsubscribe() // the first error says more
				return err
			}
			l := &lane{w: w, name: q.name, sub: sub, extender: newExtender(sub, w.opts.AutoExtend), times: w.b.handlerTimes(sub.queue.ID)}
			sub.lane, l.share, w.lanes, order[i].lanes = l, order[i], append(w.lanes, l), append(order[i].lanes, l)
		}
	}
	if order.begin(); w.pool != nil {
		w.pool.open(order)
	} else if lanes > 1 {
		w.turns = newTurns(w, order, signal)
	}
	return nil
}

// unsubscribe closes the subscriptions. It waits for the goroutines of spawn first, because an attach after the detach would bring a
// consumer back.
func (w *work) unsubscribe() error {
	w.mu.Lock()
	close(w.over)
	w.mu.Unlock()
	w.turns.close()
	w.pool.close()
	w.beside.Wait()
	errs := make([]error, len(w.lanes))
	var closing sync.WaitGroup
	for i, l := range w.lanes { // together, since each waits for a commit
		closing.Go(func() {
			<-l.sub.stop()
			errs[i] = l.sub.Close()
			l.extender.close()
		})
	}
	closing.Wait()
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// spawn runs f on a goroutine, unless the Work is over. f must return with an answer of the log, or when over is closed.
func (w *work) spawn(f func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.over:
		return false
	default:
		w.beside.Go(f) // unsubscribe waits for it
		return true
	}
}

// poll takes a delivery from the buffer, if there is one. It is Subscription.wait without the waiting.
func (l *lane) poll() (got lent, ok bool, err error) {
	s := l.sub
	var one [1]lent
	j := s.merged.Load()
	if j != nil {
		s.balance(j)
	}
	popped, err := s.pop(one[:0], 1)
	if j != nil {
		s.balance(j)
	}
	switch {
	case err != nil:
		return got, false, s.describe("next", err)
	case len(popped) > 0:
		return popped[0], true, nil
	}
	s.regain()
	if j != nil {
		j.part.regain()
	}
	return got, false, nil
}

// head returns the first delivery in the buffer, or else in that of the transient messages, and leaves it there.
func (l *lane) head() (first lent, ok bool) {
	if first, ok = l.sub.head(); !ok {
		if j := l.sub.merged.Load(); j != nil {
			first, ok = j.part.head()
			first.tag |= 1 << 63 // the tags of the part are its own
		}
	}
	return first, ok
}

func (s *consumer) head() (first lent, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.first == len(s.buffer) {
		return first, false
	}
	return s.buffer[s.first], true
}

// read reads the message of what poll has returned. It returns nil without an error if the delivery has ended meanwhile.
func (l *lane) read(got *lent) (*Delivery, error) {
	in := borrowSpace()
	d, err := l.sub.deliver(in, got)
	in.giveBack()
	if err != nil {
		return nil, l.sub.describe("next", err)
	}
	if d != nil {
		l.sub.handOver(d.Tag)
	}
	return d, nil
}

// only returns the one delivery of a WorkOne, or nil. The queue sends no other after it.
func (l *lane) only() (*Delivery, error) {
	l.sub.shard.finish(l.w.b.members.lifetime(l.sub.id), l.sub.queue.ID)
	got, ok, err := l.poll()
	if !ok {
		return nil, err
	}
	<-l.sub.stop()
	d, err := l.read(&got)
	if d != nil {
		l.w.mu.Lock()
		l.w.handled = true
		l.w.mu.Unlock()
	}
	return d, err
}

// renew gives a delivery a whole deadline again if it has spent a tenth of it waiting for a handler.
func (l *lane) renew(d *Delivery) {
	if whole := l.extender.deadline(); instant(d.loan.deadline.Load())-l.w.b.now() < instant(whole-whole/10) {
		_ = d.extend(whole) // after an error the old deadline holds
	}
}

// look calls f with the state of the queue, unless that is gone.
func (l *lane) look(f func(q *machine.Queue)) {
	s := l.sub.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.m.Queues[l.sub.queue.ID]; q != nil {
		f(q)
	}
}

// othersHaveRoom reports whether the queue could deliver to another consumer now.
func (l *lane) othersHaveRoom() (room bool) {
	l.look(func(q *machine.Queue) {
		for c := range q.Consumers {
			room = room || c.ID != l.sub.id && !c.Standby && c.Unacked < c.Prefetch
		}
	})
	return room
}

// standAside makes the queue send this consumer nothing for a while, so that what it gives back goes to others. When the queue knows
// that, it calls meanwhile on a goroutine of its own. When that has returned, the consumer gets messages again and back is closed. It
// returns nil if the consumer stands aside already, or the Work is over.
func (l *lane) standAside(meanwhile func()) (back <-chan struct{}) {
	s := l.sub
	if !s.aside.CompareAndSwap(false, true) {
		return nil
	}
	done := make(chan struct{})
	if !l.w.spawn(func() {
		defer close(done)
		if p := l.w.pool; p != nil { // which gives no credit to a lane that stands aside
			p.step()
			meanwhile()
			s.aside.Store(false)
			p.wake()
			return
		}
		_ = l.setPrefetch(0) // after an error this consumer may get the same messages again
		meanwhile()
		for !s.halted.Load() && s.Err() == nil && l.setPrefetch(s.prefetch) != nil && l.w.pause(retryPrefetch) {
		}
		s.aside.Store(false)
		if j := s.merged.Load(); j != nil {
			s.balance(j)
		}
		if s.halted.Load() && s.Err() == nil { // its pause may have come before that prefetch
			s.shut()
		}
	}) {
		return nil
	}
	return done
}

// retryPrefetch is the pause after the log has not taken the prefetch of a consumer that comes back.
const retryPrefetch = time.Second

func (l *lane) setPrefetch(n int32) error {
	s := l.sub
	if j := s.merged.Load(); j != nil {
		s.balance(j)
	}
	_, err := s.shard.call(s.b.members.lifetime(s.id), lazily, machine.Attach{Queue: s.queue.ID, Consumer: s.id, Prefetch: n}.AppendTo)
	return err
}

// pause waits for d, and returns false if the Work is over before.
func (w *work) pause(d time.Duration) bool {
	passed := make(chan struct{})
	defer w.b.clock.AfterFunc(d, func() { close(passed) })()
	select {
	case <-passed:
		return true
	case <-w.over:
		return false
	}
}
