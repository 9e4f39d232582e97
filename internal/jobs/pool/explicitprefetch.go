package pool

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
)

// turns decides which subscription a free handler serves next, in a Work with several subscriptions and an explicit prefetch. Deliveries
// wait in the buffers of the subscriptions. The handler serves the first share, in the order of their turns, that has a buffered delivery.
//
// An empty buffer does not mean an empty queue: the next delivery comes only once the ack of an earlier one has committed. The handlers
// wait for that commit. Otherwise a Work with one handler would alternate between two queues, whatever their weights.
type turns struct {
	w      *Work          // fixed, like signal
	signal backend.Signal // shared by all subscriptions

	mu       invariant.Mutex // guards the fields below, and the subTurn of each subscription
	shares   shares
	starting []*subscription // those that have not yet delivered a full prefetch
	parked   []*subscription // those that are suspended until a handler is free
	free     int             // handlers that are in wait
	stop     func() bool     // stops the timer of parkWaiting; nil if none is set
	closed   bool
}

// subTurn is the state that turns keeps for a subscription.
type subTurn struct {
	taken   int32           // deliveries, counted up to the prefetch
	settled bool            // a handler has returned since the queue was last asked
	asking  bool            // a goroutine waits for the log
	awaited bool            // the handlers wait for that goroutine
	head    backend.Ticket  // the first delivery in the buffer at the last parkWaiting
	wanted  chan struct{}   // while it is parked; closed when a handler is free
	resumed <-chan struct{} // while it is parked; see suspend
}

// stallTimeout is how long handlers wait for the log of one queue while another queue has a backlog. It is also parkWaiting's interval.
const stallTimeout = time.Second

func byQueueID(a, b *subscription) int { return cmp.Compare(a.Info.Queue.ID, b.Info.Queue.ID) }

func newTurns(w *Work, order shares) *turns {
	starting := slices.Clone(w.subs) // sorted, so that failedBeforeLocked sees the same order in every process
	slices.SortFunc(starting, byQueueID)
	return &turns{w: w, signal: w.signal, shares: order, starting: starting}
}

// next waits for the next job of any subscription. last is the one that this handler served before, or nil. With the error of a
// subscription it returns that subscription.
func (t *turns) next(ctx context.Context, last *subscription, j *Job) (*subscription, error) {
	for {
		sub, err := t.wait(ctx, last, j)
		if err != nil {
			return sub, err
		}
		if err := sub.read(j); j.Unacked != nil || err != nil {
			return sub, err
		}
		last = sub
	}
}

func (t *turns) wait(ctx context.Context, last *subscription, j *Job) (sub *subscription, err error) {
	defer t.signal.Wake() // there may be more, for another handler
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if last != nil {
		last.settled = true
	}
	t.free++
	for sub == nil && err == nil {
		t.unparkLocked()
		sub, err = t.takeLocked(j)
		if sub == nil {
			t.mu.Unlock()
			select {
			case <-t.signal:
			case <-ctx.Done():
			}
			err = ctx.Err()
			t.mu.Lock()
		}
	}
	t.free--
	if t.free == 0 && t.stop == nil && !t.closed {
		t.stop = t.w.Clock.AfterFunc(stallTimeout, t.parkWaiting)
	}
	return sub, err
}

// takeLocked takes the delivery whose turn it is. The subscription is nil if the handlers have to wait.
func (t *turns) takeLocked(j *Job) (*subscription, error) {
	if sub := t.failedBeforeLocked(); sub != nil {
		if ok, err := t.pollLocked(sub, j, 1); ok || err != nil {
			return sub, err
		}
	}
	for i, s := range t.shares {
		for range s.subs {
			sub, limit := s.subs[s.next], 1
			if i > 0 {
				if _, has := sub.Consumer.Peek(); !has {
					limit = 0 // only ask for an error, since a delivery that has arrived just now must not overtake the earlier shares
				} else if t.awaitsLocked(t.shares[:i]) {
					return nil, nil
				}
			}
			s.next = (s.next + 1) % len(s.subs)
			if ok, err := t.pollLocked(sub, j, limit); ok || err != nil {
				t.shares.served(i)
				return sub, err
			}
		}
	}
	return nil, nil
}

func (t *turns) pollLocked(sub *subscription, j *Job, limit int) (bool, error) {
	ok, err := sub.poll(j, limit)
	if ok && sub.taken < sub.Info.Prefetch {
		sub.taken++
		if sub.taken == sub.Info.Prefetch {
			t.starting = slices.DeleteFunc(t.starting, func(other *subscription) bool { return other == sub })
		}
	}
	return ok, err
}

// failedBeforeLocked returns a subscription to serve out of turn, or nil. When a poison message kills its process, all prefetched
// deliveries count a failure. If every restart began with that message, they would all be dead-lettered with it. So among the first
// deliveries after a start, those that have failed before go first, with the fewest failures first. The order among equals is reversed
// after each failure.
func (t *turns) failedBeforeLocked() (first *subscription) {
	var fewest uint32
	for _, sub := range t.starting {
		h, ok := sub.Consumer.Peek()
		if ok && h.Failures > 0 && (first == nil || h.Failures < fewest || h.Failures == fewest && fewest%2 == 1) {
			first = sub
			fewest = h.Failures
		}
	}
	return first
}

// awaitsLocked reports whether a delivery may be in flight to one of the shares, whose buffers were empty a moment ago.
func (t *turns) awaitsLocked(before shares) (awaits bool) {
	for _, s := range before {
		for _, sub := range s.subs {
			if sub.settled && !sub.asking {
				sub.settled = false
				t.awaitLocked(sub, sub.Consumer.CatchUp)
			}
			awaits = awaits || sub.awaited
		}
	}
	return awaits
}

// awaitLocked keeps the turn for sub until f returns, for at most stallTimeout.
func (t *turns) awaitLocked(sub *subscription, f func()) {
	end := func(returned bool) {
		t.mu.Lock()
		sub.awaited = false
		sub.asking = sub.asking && !returned
		t.mu.Unlock()
		t.signal.Wake()
	}
	sub.asking = t.w.spawn(func() {
		stop := t.w.Clock.AfterFunc(stallTimeout, func() { end(false) })
		f()
		stop()
		end(true)
	})
	sub.awaited = sub.asking
}

// parkWaiting parks each subscription whose first delivery has been waiting since the last call, if another consumer has room for it. It
// runs on a timer for as long as all handlers are busy.
func (t *turns) parkWaiting() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stop = nil
	if t.closed || t.free > 0 {
		return
	}
	for _, sub := range t.w.subscriptions() {
		h, has := sub.Consumer.Peek()
		if has && h.Ticket == sub.head && sub.othersHaveRoom() {
			t.parkLocked(sub)
		}
		sub.head = h.Ticket
	}
	t.stop = t.w.Clock.AfterFunc(stallTimeout, t.parkWaiting)
}

// parkLocked requeues the buffer of sub, and suspends its deliveries until a handler is free.
func (t *turns) parkLocked(sub *subscription) {
	wanted := make(chan struct{})
	if resumed := sub.park(wanted); resumed != nil {
		t.parked = append(t.parked, sub)
		sub.wanted = wanted
		sub.resumed = resumed
	}
}

func (t *turns) unparkLocked() {
	for _, sub := range t.parked {
		close(sub.wanted)
		if resumed := sub.resumed; !sub.asking {
			t.awaitLocked(sub, func() { <-resumed })
		}
	}
	t.parked = nil
}

// close stops the timer. t may be nil.
func (t *turns) close() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	if t.stop != nil {
		t.stop()
	}
}
