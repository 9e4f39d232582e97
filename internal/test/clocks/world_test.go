package clocks

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func TestMain(m *testing.M) {
	testenv.CollectRarely()
	m.Run()
}

const day = 24 * time.Hour

var (
	ctx = context.Background()
	// beginning is the true time at which a world begins. It is off the full minute, so that no run of a schedule coincides with an event.
	beginning = time.Date(2030, 1, 1, 0, 3, 20, 0, time.UTC)
)

// computerClock is the clock of a computer in a synctest bubble. Like a real one, it is set without notice to the broker.
type computerClock struct {
	created   time.Time    // on the bubble's clock
	suspended atomic.Int64 // for how long the computer was suspended
	wrongBy   atomic.Int64
}

func (c *computerClock) trueTime() time.Time {
	return beginning.Add(c.Elapsed() + time.Duration(c.suspended.Load()))
}

func (c *computerClock) Now() time.Time { return c.trueTime().Add(time.Duration(c.wrongBy.Load())) }

func (c *computerClock) Elapsed() time.Duration { return time.Since(c.created) }

func (c *computerClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return time.AfterFunc(max(d, 1), f).Stop // a timer that is due at once can crash the race detector
}

// An ending is a way in which a process stops.
type ending string

const (
	closed   ending = "close"
	killed   ending = "kill"
	powerCut ending = "power cut"
)

// world is a computer with a broker.
type world struct {
	*testing.T
	clock computerClock
	disk  *storage.MemFS
	b     *bourse.Broker

	onStart func() // what the program does at each start; may be nil
}

// inWorld runs f in a bubble. The broker has not been started yet.
func inWorld(t *testing.T, f func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, disk: new(storage.MemFS)}
		w.clock.created = time.Now()
		defer func() {
			if w.b != nil {
				w.stop(closed)
			}
		}()
		f(w)
	})
}

func (w *world) now() time.Time { return w.clock.trueTime() }

func (w *world) setWrongBy(d time.Duration) { w.clock.wrongBy.Store(int64(d)) }

func (w *world) pass(d time.Duration) { brokertest.Elapse(d) }

func (w *world) passUntil(at time.Time) { w.pass(at.Sub(w.now())) }

func (w *world) start() {
	opts := bourse.Options{Clock: &w.clock, Engine: brokertest.OnFS(w, w.disk), Logger: slog.New(slog.DiscardHandler)}
	b, err := bourse.NewBroker(ctx, brokertest.Defaults(opts))
	require.NoError(w, err)
	w.b = b
	if w.onStart != nil {
		w.onStart()
	}
	synctest.Wait()
}

func (w *world) stop(how ending) {
	w.pass(time.Millisecond)
	first := func(int) int { return 0 }
	switch how {
	case closed:
	case killed:
		w.disk = w.disk.Crash(storage.CrashKilled, first)
	case powerCut:
		w.disk = w.disk.Crash(storage.CrashLost, first)
	}
	require.NoError(w, w.b.Close())
	w.b = nil
}

func (w *world) declare(ds ...bourse.Declaration) { require.NoError(w, w.b.Declare(ctx, ds...)) }

// publish publishes m to the queue q.
func (w *world) publish(m bourse.Message) {
	m.RoutingKey = "q"
	require.NoError(w, w.b.Publish(ctx, m))
}

// get takes a message from the queue q.
func (w *world) get() *bourse.Delivery {
	d, err := w.b.Get(ctx, "q")
	require.NoError(w, err)
	return d
}

// stats returns the statistics of the queue q.
func (w *world) stats() bourse.QueueStats { return brokertest.Stats(w, w.b, "q") }
