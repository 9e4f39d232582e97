package pool

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// slots limits the handler goroutines of one call of Broker.Work. Each session of that call has a Work of its own, and they share the
// slots. A leftover is a handler that keeps running although its session has ended. It holds its slot, and so counts against Concurrency,
// until it returns.
type slots struct {
	taken    chan struct{} // a semaphore with capacity Concurrency; fixed, like total and watchdog
	total    *atomic.Int64 // the slots that are taken in the whole broker
	watchdog *watchdog
	hangs    hangWatch
	work     atomic.Pointer[Work] // of the latest session; nil before the first and after the last

	lateSuccesses lateSuccesses

	// Owned by the goroutine that runs the Works, and afterwards by that of Work.finish.
	cause     error // why the latest leftovers were canceled
	stopping  bool  // the grace period has begun
	stoppedAt model.Instant
}

var errStillRunning = errors.New("handlers still run")

func newSlots(ws *Workers, n int) *slots {
	s := &slots{taken: make(chan struct{}, n), total: &ws.handlers}
	s.hangs.slots = s
	s.watchdog = newWatchdog(ws, s.hangs.schedule)
	return s
}

func (s *slots) inUse() int { return len(s.taken) }

// take waits for a free slot, and returns false if until is closed first. until may be nil.
func (s *slots) take(until <-chan struct{}) bool {
	select {
	case s.taken <- struct{}{}:
		s.total.Add(1)
		return true
	case <-until:
		return false
	}
}

func (s *slots) release() {
	s.total.Add(-1)
	<-s.taken
}

// awaitIdle waits until all slots are free, and returns false if one of the channels is closed first. Nothing may call take any more.
func (s *slots) awaitIdle(until, orUntil <-chan struct{}) bool {
	for range cap(s.taken) {
		select {
		case s.taken <- struct{}{}:
			defer func() { <-s.taken }()
		case <-until:
			return false
		case <-orUntil:
			return false
		}
	}
	return true
}

// beginGrace notes when the call was first asked to stop.
func (s *slots) beginGrace(now model.Instant) {
	if !s.stopping {
		s.stopping = true
		s.stoppedAt = now
	}
}

// replaceLeftovers calls start for each slot that a leftover frees, until intake ends.
func (w *Work) replaceLeftovers(start func()) {
	resume := make(chan struct{})
	if w.freeAtStart == 0 && w.pool == nil { // prefetched messages would wait for a handler that may never return
		for _, sub := range w.subscriptions() {
			sub.park(resume)
		}
	}
	for n := w.freeAtStart; n < w.Concurrency && w.slots.take(w.intake.Done()); n++ {
		if n == 0 {
			close(resume)
		}
		if w.pool != nil {
			w.pool.addHandler()
		}
		w.collector.AddHandlers(1)
		start()
	}
}

// askedToStop reports whether the caller's context has ended, or the broker is shutting down.
func (w *Work) askedToStop() bool { return w.ctx.Err() != nil || chans.IsClosed(w.Draining) }

// awaitLeftovers gives the leftovers what remains of Grace and returnTimeout, unless the broker is closed.
func (w *Work) awaitLeftovers() {
	now := w.Clock.Own()
	w.slots.beginGrace(now)
	left := min(w.Grace, math.MaxInt64-returnTimeout) + returnTimeout - time.Duration(now-w.slots.stoppedAt)
	if left <= 0 {
		return
	}
	over := make(chan struct{})
	stop := w.Clock.AfterFunc(left, func() { close(over) })
	defer stop()
	w.slots.awaitIdle(over, w.Closed)
}

// finish ends the call of Broker.Work whose last session was that of w, and adds to its result whether handlers still run.
func (w *Work) finish(err error) error {
	w.unlist(w.slots)
	reported := errors.Is(err, errStillRunning)
	if !reported && w.slots.inUse() > 0 && w.askedToStop() {
		w.awaitLeftovers()
	}
	if w.slots.inUse() == 0 {
		w.slots.watchdog.close()
		w.remove()
		return err
	}
	if !reported {
		err = errors.Join(err, w.stillRunning())
	}
	// The goroutine ends with the leftovers, or at the latest with the broker. Shutdown waits for it, so that it also gives Grace to the
	// handlers of a Work that has lost its queue.
	go func() {
		defer w.remove()
		defer w.slots.watchdog.close()
		if !w.slots.awaitIdle(w.Draining, nil) {
			w.awaitLeftovers()
		}
	}()
	return err
}

func (w *Work) stillRunning() error {
	return w.Describe(errtext.Errorf("%w: %w", errStillRunning, w.slots.cause))
}
