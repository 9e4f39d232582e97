package pool

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
)

// turns decides which lane a free handler serves next, in a Work with several lanes and an explicit prefetch. Deliveries wait in the
// buffers of the lanes, and the share that is due first and has one is served.
//
// An empty buffer does not mean an empty queue: the next delivery comes only when the log has the verdict on an earlier one. If the turn
// passed on then, a Work with one handler would serve two queues alternately, whatever their weights. So the handlers wait for that.
type turns struct {
	w      *Work          // fixed, as signal is
	signal backend.Signal // that of all its subscriptions

	mu       invariant.Mutex // guards below, and the laneTurn of each lane; taken before the locks of the backend
	shares   shares
	starting []*lane     // those that have not had a whole prefetch yet
	parked   []*lane     // those that stand aside until a handler is free
	free     int         // handlers that are in next
	stop     func() bool // stops the timer of look; nil: there is none
	closed   bool
}

// laneTurn is what turns knows of a lane.
type laneTurn struct {
	taken   int32           // deliveries, up to the prefetch
	settled bool            // a handler has returned since the queue was last asked
	asking  bool            // a goroutine waits for the log
	awaited bool            // and the handlers wait for that goroutine
	head    backend.Ticket  // the head of the buffer at the last look
	wanted  chan struct{}   // of a parked lane; closed when a handler is free
	resumed <-chan struct{} // of a parked lane; see standAside
}

// stallTimeout is how long the handlers wait for the log of one queue while another has messages. It is also the time between two looks.
const stallTimeout = time.Second

func newTurns(w *Work, order shares, signal backend.Signal) *turns {
	starting := slices.Clone(w.lanes) // in the same order in each process, see suspectLocked
	slices.SortFunc(starting, func(a, b *lane) int { return cmp.Compare(a.Info.Queue.ID, b.Info.Queue.ID) })
	return &turns{w: w, signal: signal, shares: order, starting: starting}
}

// next is lane.next for all lanes. last is the lane that this handler has served before, or nil. An error comes with its lane,
// unless it is that of ctx.
func (t *turns) next(ctx context.Context, last *lane) (*lane, Job, error) {
	for {
		l, got, err := t.wait(ctx, last)
		if err != nil {
			return l, Job{}, err
		}
		if j, err := l.read(got); j.Lease != nil || err != nil {
			return l, j, err
		}
		last = l
	}
}

func (t *turns) wait(ctx context.Context, last *lane) (l *lane, got backend.Delivery, err error) {
	defer t.signal.Wake() // there may be more, for another handler
	if err := ctx.Err(); err != nil {
		return nil, got, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if last != nil {
		last.settled = true
	}
	t.free++
	for l == nil && err == nil {
		t.unparkLocked()
		if l, got, err = t.takeLocked(); l == nil {
			t.mu.Unlock()
			select {
			case <-t.signal:
			case <-ctx.Done():
			}
			err = ctx.Err()
			t.mu.Lock()
		}
	}
	if t.free--; t.free == 0 && t.stop == nil && !t.closed {
		t.stop = t.w.Clock.AfterFunc(stallTimeout, t.parkWaiting)
	}
	return l, got, err
}

// takeLocked takes the delivery whose turn it is. The lane is nil if the handlers have to wait.
func (t *turns) takeLocked() (*lane, backend.Delivery, error) {
	if l := t.suspectLocked(); l != nil {
		if got, ok, err := t.pollLocked(l); ok || err != nil {
			return l, got, err
		}
	}
	for i, s := range t.shares {
		for range s.lanes {
			l := s.lanes[s.next]
			if i > 0 {
				if _, has := l.Consumer.Peek(); has && t.awaitsLocked(t.shares[:i]) {
					return nil, backend.Delivery{}, nil
				}
			}
			s.next = (s.next + 1) % len(s.lanes)
			if got, ok, err := t.pollLocked(l); ok || err != nil {
				t.shares.served(i)
				return l, got, err
			}
		}
	}
	return nil, backend.Delivery{}, nil
}

func (t *turns) pollLocked(l *lane) (backend.Delivery, bool, error) {
	got, ok, err := l.poll()
	if ok && l.taken < l.Info.Prefetch {
		if l.taken++; l.taken == l.Info.Prefetch {
			t.starting = slices.DeleteFunc(t.starting, func(other *lane) bool { return other == l })
		}
	}
	return got, ok, err
}

// suspectLocked returns the lane to serve out of turn, or nil. A message that kills its process fails together with all that waited for
// a handler. If each new process began with it, they would die together. So of the first deliveries those that have failed go first, and
// among them those with the fewest failures. The order among equals is reversed with each failure.
func (t *turns) suspectLocked() (first *lane) {
	var fewest uint32
	for _, l := range t.starting {
		h, ok := l.Consumer.Peek()
		if ok && h.Failures > 0 && (first == nil || h.Failures < fewest || h.Failures == fewest && fewest%2 == 1) {
			first, fewest = l, h.Failures
		}
	}
	return first
}

// awaitsLocked reports whether a delivery may be on its way to one of the shares, whose buffers were empty a moment ago.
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

// awaitLocked keeps the turn for l until f has returned, for at most turnPatience.
func (t *turns) awaitLocked(l *lane, f func()) {
	end := func(returned bool) {
		t.mu.Lock()
		l.awaited, l.asking = false, l.asking && !returned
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

// parkWaiting parks the lanes whose first delivery has waited since the last look, if another consumer has room for it. It runs on a goroutine
// of the clock, as long as all handlers are busy.
func (t *turns) parkWaiting() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stop = nil; t.closed || t.free > 0 {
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

// parkLocked gives back what waits in l, which gets nothing more until a handler is free.
func (t *turns) parkLocked(l *lane) {
	wanted := make(chan struct{})
	if resumed := l.standAside(func() {
		l.Consumer.GiveBack()
		select {
		case <-wanted:
		case <-t.w.closing:
		}
	}); resumed != nil {
		l.wanted, l.resumed, t.parked = wanted, resumed, append(t.parked, l)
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
	if t.closed = true; t.stop != nil {
		t.stop()
	}
}
