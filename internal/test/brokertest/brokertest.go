// Package brokertest holds the helpers that tests of brokers share, so that no test sleeps or guesses. It has functions that advance a
// TestClock timer by timer, a barrier that waits for everything proposed so far, and wrappers for calls that must succeed. Only tests
// import the package.
package brokertest

import (
	"cmp"
	"context"
	"log/slog"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

var ctx = context.Background()

// Resting reports whether b is idle apart from the work that Stats shows. Tests that can see more of a broker replace this function with
// one that also finds publishes that have waited for room and are about to enter their queue.
var Resting = func(*bourse.Broker) bool { return true }

// Barrier returns when b has finished everything that this goroutine requested and everything that the clock started. By then no message
// is on the way to a dead-letter queue, and every schedule waits for its next time. Barrier calls Declare without declarations, because
// the log orders that call after everything proposed before it.
func Barrier(t require.TestingT, b *bourse.Broker, clock *bourse.TestClock) {
	for {
		fired := 0
		if clock != nil {
			fired = Rest(clock)
		}
		require.NoError(t, b.Declare(ctx))
		if clock != nil && Rest(clock) != fired {
			continue // timers fired meanwhile, and their commands are in the log after that Declare
		}
		dying := 0
		for _, q := range inspect.Stats(t, b).Queues {
			dying += q.Dying
		}
		if dying == 0 && !firing(t, b, clock) && Resting(b) {
			return
		}
		runtime.Gosched()
	}
}

// firing reports whether a schedule is due and still publishing. Without a clock it returns false: a synctest bubble waits for schedules
// itself. A run that is held back until the program declares its schedule does not count.
func firing(t require.TestingT, b *bourse.Broker, clock *bourse.TestClock) bool {
	due := func(s bourse.ScheduleStats) bool { return !s.Next.After(clock.Now()) && !s.Held && !s.Paused }
	return clock != nil && slices.ContainsFunc(inspect.Stats(t, b).Schedules, due)
}

// Defaults fills in what most tests want: a broker in memory unless opts names a storage, and no log unless it has a Logger.
func Defaults(opts bourse.Options) bourse.Options {
	opts.InMemory = opts.Dir == "" && opts.Engine == nil
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	return opts
}

// Open opens a broker with Defaults, and declares ds. The broker is closed at the end of the test.
func Open(t testing.TB, opts bourse.Options, ds ...bourse.Declaration) *bourse.Broker {
	t.Helper()
	testenv.NoLeaks(t)
	b, err := bourse.NewBroker(ctx, Defaults(opts))
	require.NoError(t, err)
	b, err = Wrap(b, opts)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	require.NoError(t, b.Declare(ctx, ds...))
	return b
}

// Wrap is applied to each broker of Open. Tests can set it to put another backend in between.
var Wrap = func(b *bourse.Broker, _ bourse.Options) (*bourse.Broker, error) { return b, nil }

// OnFS returns a local engine with small files on fs. The file system may outlive the engine.
func OnFS(t require.TestingT, fs storage.FS) bourse.Engine {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10, CheckpointBytes: 256 << 10})
	require.NoError(t, err)
	return e
}

// PerQueue gives every queue of e a log of its own.
func PerQueue(e bourse.Engine) bourse.Engine { return perQueue{e} }

type perQueue struct{ bourse.Engine }

func (perQueue) Placement() logapi.Placement { return logapi.ShardPerQueue }

// Crashed returns fs as a killed process leaves it: all written data is there.
func Crashed(fs *storage.MemFS) *storage.MemFS {
	return fs.Crash(storage.CrashKept, func(int) int { return 0 })
}

// Send publishes bodies to queue, one after the other.
func Send(t require.TestingT, b *bourse.Broker, queue string, bodies ...string) {
	for _, body := range bodies {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, Body: []byte(body)}))
	}
}

// Consume subscribes until the end of the test.
func Consume(t testing.TB, b *bourse.Broker, queue string, prefetch int) *bourse.Subscription {
	t.Helper()
	s, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: prefetch})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// Next returns the next delivery of s. The test fails if none comes.
func Next(t require.TestingT, s *bourse.Subscription) *bourse.Delivery {
	bounded, cancel := testenv.Context(ctx)
	defer cancel()
	d, err := s.Next(bounded)
	require.NoError(t, err)
	return d
}

// Nothing checks that s has no delivery once all requested work is done.
func Nothing(t require.TestingT, b *bourse.Broker, clock *bourse.TestClock, s *bourse.Subscription) {
	Barrier(t, b, clock)
	_, err := s.Next(&NoWaitContext{Context: ctx})
	require.ErrorIs(t, err, context.Canceled)
}

// NoWaitContext is a context for a call of Next that does not wait. Next returns a delivery that is ready, and otherwise fails at once.
type NoWaitContext struct {
	context.Context
	Looked bool // Err has been called, so the context has ended
}

// Done implements context.Context. The channel is always closed.
func (*NoWaitContext) Done() <-chan struct{} { return Ended }

// Err implements context.Context. The first call returns nil, and later calls return context.Canceled.
func (c *NoWaitContext) Err() error {
	if c.Looked {
		return context.Canceled
	}
	c.Looked = true
	return nil
}

// Ended is a closed channel.
var Ended = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

// Drain takes and acks all ready messages of queue, and returns their bodies.
func Drain(t require.TestingT, b *bourse.Broker, queue string) (bodies []string) {
	for {
		d, err := b.Get(ctx, queue)
		if err != nil {
			require.ErrorIs(t, err, bourse.ErrEmpty)
			return bodies
		}
		bodies = append(bodies, string(d.Body))
		require.NoError(t, d.Ack())
	}
}

// Stats returns the statistics of a queue. The test fails if the queue does not exist.
func Stats(t require.TestingT, b *bourse.Broker, queue string) bourse.QueueStats {
	q, ok := inspect.QueueStats(t, b, queue)
	require.True(t, ok, "queue %q", queue)
	return q
}

// Settled returns when the result of moved has not changed for a while. It only gives other goroutines time to run, and guarantees
// nothing: a test must pass no matter when Settled returns.
func Settled(moved func() int) {
	last := moved()
	for still := 0; still < 100; still++ {
		runtime.Gosched()
		if now := moved(); now != last {
			last = now
			still = 0
		}
	}
}
