package pool

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
)

// turns decides which lane a free handler serves next, in a Work with several lanes and an explicit prefetch. Deliveries wait in the lanes'
// buffers, and the first share in order that has one is served.
//
// An empty buffer does not mean an empty queue: the next delivery comes only once the ack of an earlier one has committed. The handlers
// wait for that commit. Otherwise a Work with one handler would alternate between two queues, whatever their weights.
type turns struct {
	w      *Work          // fixed, like signal
	signal backend.Signal // shared by all lanes

	mu       invariant.Mutex // guards below, and each lane's laneTurn
	shares   shares
	starting []*lane     // lanes that have not yet delivered a full prefetch
	parked   []*lane     // lanes that stand aside until a handler is free
	free     int         // handlers that are in wait
	stop     func() bool // stops the timer of parkWaiting; nil if none is set
	closed   bool
}

// laneTurn is the state that turns keeps for a lane.
type laneTurn struct {
	taken   int32           // deliveries, counted up to the prefetch
	settled bool            // a handler has returned since the queue was last asked
	asking  bool            // a goroutine waits for the log
	awaited bool            // the handlers wait for that goroutine
	head    backend.Ticket  // of the buffer at the last parkWaiting
	wanted  chan struct{}   // of a parked lane; closed when a handler is free
	resumed <-chan struct{} // of a parked lane; see standAside
}

// stallTimeout is how long handlers wait for the log of one queue while another queue has a backlog. It is also parkWaiting's interval.
const stallTimeout = time.Second

func newTurns(w *Work, order shares, signal backend.Signal) *turns {
	starting := slices.Clone(w.lanes) // sorted, so that suspectLocked sees the same order in every process
	slices.SortFunc(starting, func(a, b *lane) int { return cmp.Compare(a.Info.Queue.ID, b.Info.Queue.ID) })
	return &turns{w: w, signal: signal, shares: order, starting: starting}
}

// next waits for the next job of any lane. last is the lane that this handler served before, or nil. A lane's error comes with the lane.
func (t *turns) next(ctx context.Context, last *lane, j *Job) (*lane, error) {
	for {
		l, err := t.wait(ctx, last, j)
		if err != nil {
			return l, err
		}
		if err := l.read(j); j.Lease != nil || err != nil {
			return l, err
		}
		last = l
	}
}

func (t *turns) wait(ctx context.Context, last *lane, j *Job) (l *lane, err error) {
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
	for l == nil && err == nil {
		t.unparkLocked()
		l, err = t.takeLocked(j)
		if l == nil {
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
	return l, err
}

// takeLocked takes the delivery whose turn it is. The lane is nil if the handlers have to wait.
func (t *turns) takeLocked(j *Job) (*lane, error) {
	if l := t.suspectLocked(); l != nil {
		if ok, err := t.pollLocked(l, j, 1); ok || err != nil {
			return l, err
		}
	}
	for i, s := range t.shares {
		for range s.lanes {
			l, limit := s.lanes[s.next], 1
			if i > 0 {
				if _, has := l.Consumer.Peek(); !has {
					limit = 0 // only ask for an error: a delivery that has arrived since must not pass the shares before it
				} else if t.awaitsLocked(t.shares[:i]) {
					return nil, nil
				}
			}
			s.next = (s.next + 1) % len(s.lanes)
			if ok, err := t.pollLocked(l, j, limit); ok || err != nil {
				t.shares.served(i)
				return l, err
			}
		}
	}
	return nil, nil
}

func (t *turns) pollLocked(l *lane, j *Job, limit int) (bool, error) {
	ok, err := l.poll(j, limit)
	if ok && l.taken < l.Info.Prefetch {
		l.taken++
		if l.taken == l.Info.Prefetch {
			t.starting = slices.DeleteFunc(t.starting, func(other *lane) bool { return other == l })
		}
	}
	return ok, err
}

// suspectLocked returns a lane to serve out of turn, or nil. When a poison message kills its process, all prefetched deliveries count a
// failure. If every restart began with that message, they would all be dead-lettered with it. So among the first deliveries those that have
// failed go first, fewest failures first. Ties are broken in reverse order after each failure.
func (t *turns) suspectLocked() (first *lane) {
	var fewest uint32
	for _, l := range t.starting {
		h, ok := l.Consumer.Peek()
		if ok && h.Failures > 0 && (first == nil || h.Failures < fewest || h.Failures == fewest && fewest%2 == 1) {
			first = l
			fewest = h.Failures
		}
	}
	return first
}

// awaitsLocked reports whether a delivery may be in flight to one of the shares, whose buffers were empty a moment ago.
func (t *turns) awaitsLocked(before shares) (awaits bool) {
	for _, s := range before {
		for _, l := range s.lanes {
			if l.settled && !l.asking {
				l.settled = false
				t.awaitLocked(l, l.Consumer.CatchUp)
			}
			awaits = awaits || l.awaited
		}
	}
	return awaits
}

// awaitLocked keeps the turn for l until f returns, for at most stallTimeout.
func (t *turns) awaitLocked(l *lane, f func()) {
	end := func(returned bool) {
		t.mu.Lock()
		l.awaited = false
		l.asking = l.asking && !returned
		t.mu.Unlock()
		t.signal.Wake()
	}
	l.asking = t.w.spawn(func() {
		stop := t.w.Clock.AfterFunc(stallTimeout, func() { end(false) })
		f()
		stop()
		end(true)
	})
	l.awaited = l.asking
}

// parkWaiting parks each lane whose first delivery has been waiting since the last call, if another consumer has room for it. It runs on a
// timer for as long as all handlers are busy.
func (t *turns) parkWaiting() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stop = nil
	if t.closed || t.free > 0 {
		return
	}
	for _, l := range t.w.lanes {
		h, has := l.Consumer.Peek()
		if has && h.Ticket == l.head && l.othersHaveRoom() {
			t.parkLocked(l)
		}
		l.head = h.Ticket
	}
	t.stop = t.w.Clock.AfterFunc(stallTimeout, t.parkWaiting)
}

// parkLocked requeues the buffer of l, and suspends its deliveries until a handler is free.
func (t *turns) parkLocked(l *lane) {
	wanted := make(chan struct{})
	if resumed := l.park(wanted); resumed != nil {
		t.parked = append(t.parked, l)
		l.wanted = wanted
		l.resumed = resumed
	}
}

func (t *turns) unparkLocked() {
	for _, l := range t.parked {
		close(l.wanted)
		if resumed := l.resumed; !l.asking {
			t.awaitLocked(l, func() { <-resumed })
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
