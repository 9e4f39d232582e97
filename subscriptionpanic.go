package bourse

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/guard"
)

// panicWatch tells the end of a subscription in a panic from an ordinary one. A deferred Close runs before the panic ends the process, and
// would otherwise requeue the message that caused it without a failure, at every start.
type panicWatch struct {
	backend.Signal // the watch is the listener of the consumer, in order to learn of its end

	before   int                      // panics on the stack of Subscribe: a program may carry on inside the deferred call that recovers
	panicked atomic.Pointer[Delivery] // for which the body of a loop over All has panicked
	remove   func()                   // undoes Broker.beforeClose
}

// watchPanics makes s end as crashed if its broker is closed in a panic, as by a deferred call in main.
func (s *Subscription) watchPanics(attached <-chan struct{}) {
	s.panics.before = guard.Panics()
	remove, ok := s.b.beforeClose(func() {
		select {
		case <-attached:
			if s.panics.crashed() {
				_ = s.Close() // the broker reports why it cannot close
			}
		default:
		}
	})
	s.panics.remove = func() {}
	if ok {
		s.panics.remove = remove
	}
}

// Ended implements backend.Listener.
func (w *panicWatch) Ended(error) { w.remove() }

// panicking reports whether this goroutine has panicked since Subscribe.
func (w *panicWatch) panicking() bool { return guard.Panics() > w.before }

// crashed reports whether the unsettled deliveries must count a crash if the subscription ends now.
func (w *panicWatch) crashed() bool {
	d := w.panicked.Load()
	return d != nil && d.unacked.Check() == nil || w.panicking()
}
