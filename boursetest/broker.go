// Package boursetest provides an in-memory broker with a fake clock, for testing programs that use bourse. Time passes and jobs run only
// when the test asks for it, so tests need no sleeps or polling.
//
//	func TestSignUp(t *testing.T) {
//		b := boursetest.New(t, bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff})
//		signUp(t.Context(), b.Broker, "ann@example.com")
//		boursetest.RequirePublished(b, Welcome, Email{To: "ann@example.com"})
//
//		b.Handle("mail", bourse.Mux(Welcome.Handle(sendWelcome)), bourse.WorkOptions{})
//		b.RunAll() // skips ahead through all delays and retries
//		b.RequireEmpty()
//	}
//
// Call this package's functions and methods on the test's goroutine. On failure they call t.Fatalf with the expected and the actual
// state.
package boursetest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
)

// Broker is a bourse.Broker for one test.
type Broker struct {
	*bourse.Broker
	// Clock is the broker's fake clock. After New, it starts at midnight UTC on Tuesday, 1 January 2030.
	Clock *bourse.TestClock

	t        testing.TB
	ctx      context.Context
	start    time.Time
	handlers []*handler          // in the order of Handle
	history  map[string]*history // by queue
	ended    endedFlows
	warned   bool // of a DeliverAt by the system clock
}

// New opens a broker and declares ds. The broker logs warnings and errors to t, and is closed when the test ends.
func New(t testing.TB, ds ...bourse.Declaration) *Broker {
	t.Helper()
	return NewAt(t, time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), ds...)
}

// NewAt is New with a Clock that starts at start, which must be in the years 1970 to 2099. Pass time.Now() to test code that computes a
// Message.DeliverAt from the system clock.
func NewAt(t testing.TB, start time.Time, ds ...bourse.Declaration) *Broker {
	t.Helper()
	fake := bourse.NewTestClock(start.Round(0))
	logger := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	b := &Broker{Clock: fake, t: t, start: start, ctx: context.WithoutCancel(t.Context()), history: map[string]*history{}}
	var err error
	b.Broker, err = bourse.NewBroker(b.ctx, bourse.Options{InMemory: true, Clock: fake, Logger: logger})
	b.check(err)
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Errorf("boursetest: %v", err)
		}
	})
	b.check(b.Declare(b.ctx, ds...))
	return b
}

func (b *Broker) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatalf("boursetest: %v", err)
	}
}

// warnOfSystemTime tells the test, once, of a message whose DeliverAt seems to come from time.Now although the Clock is far from that.
func (b *Broker) warnOfSystemTime(queue string, m *bourse.Message) {
	b.t.Helper()
	system, fake := clock.New(nil, nil).Shown(), b.Clock.Now()
	apart := fake.Sub(system).Abs() > time.Hour && b.start.Sub(system).Abs() > time.Hour
	fitsSystem := m.DeliverAt.After(system.Add(-time.Hour)) && m.DeliverAt.Sub(system).Abs() < m.DeliverAt.Sub(fake).Abs()
	if b.warned || !apart || !fitsSystem {
		return
	}
	b.warned = true
	b.t.Logf("boursetest: a message in %q has the DeliverAt %s, which seems to come from time.Now, but the fake clock shows %s. "+
		"Use a Delay or the broker's Clock().Now(), or open the broker with boursetest.NewAt(t, time.Now())",
		queue, timeText(m.DeliverAt), timeText(fake))
}

// settle waits until the broker has finished its background work, such as moving dead letters.
func (b *Broker) settle() { b.Clock.Advance(0) }

// browse returns the messages of a queue.
func (b *Broker) browse(queue string, opts bourse.BrowseOptions) (all []*bourse.Browsed) {
	b.t.Helper()
	for m, err := range b.Browse(b.ctx, queue, opts) {
		b.check(err)
		all = append(all, m)
	}
	return all
}

// allStats and queueStats answer even after the code under test has closed the broker.
func (b *Broker) allStats() bourse.Stats {
	s, err := b.StatsContext(backend.LocalView(context.Background()))
	if err != nil {
		b.t.Fatalf("boursetest: %v", err)
	}
	return s
}

func (b *Broker) queueStats(queue string) (s bourse.QueueStats, exists bool) {
	s, err := b.QueueStatsContext(backend.LocalView(context.Background()), queue)
	return s, err == nil
}

// stats returns the statistics of a queue, which must exist.
func (b *Broker) stats(queue string) bourse.QueueStats {
	b.t.Helper()
	s, ok := b.queueStats(queue)
	if !ok {
		var names []string
		for _, q := range b.allStats().Queues {
			names = append(names, q.Name)
		}
		b.t.Fatalf("boursetest: queue %q does not exist; the queues are %q", queue, names)
	}
	return s
}

// messageCount returns the number of messages in a queue, in any state.
func messageCount(s *bourse.QueueStats) int { return s.Ready + s.Unacked + s.Delayed + s.Dying }
