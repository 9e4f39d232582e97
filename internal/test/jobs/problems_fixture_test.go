package jobs

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// fixture is a broker with the queue "q".
type fixture struct {
	*testing.T
	b    *bourse.Broker
	disk *storage.MemFS
	log  lockedLog
	sent int
}

type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func withFixture(t *testing.T, q bourse.Queue, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, disk: new(storage.MemFS)}
		f.open()
		defer func() { require.NoError(t, f.b.Close()) }()
		require.NoError(t, f.b.Declare(t.Context(), q))
		test(f)
	})
}

func (f *fixture) logger() *slog.Logger { return slog.New(slog.NewTextHandler(&f.log, nil)) }

func (f *fixture) open() {
	var err error
	opts := bourse.Options{Engine: brokertest.OnFS(f, f.disk), Logger: f.logger()}
	f.b, err = bourse.NewBroker(f.Context(), brokertest.Defaults(opts))
	require.NoError(f, err)
}

// restart opens the broker again from a checkpoint, so that it replays no failure.
func (f *fixture) restart() {
	require.NoError(f, f.b.Compact(f.Context()))
	require.NoError(f, f.b.Close())
	f.open()
}

// send enqueues n copies of m, with the IDs j1, j2 and so on.
func (f *fixture) send(n int, m bourse.Message) {
	for range n {
		f.sent++
		m.ID = fmt.Sprint("j", f.sent)
		m.RoutingKey = "q"
		require.NoError(f, f.b.Publish(f.Context(), m))
	}
	synctest.Wait()
}

// trickle sends a message every interval.
func (f *fixture) trickle(total, interval time.Duration, m bourse.Message) {
	for range total / interval {
		f.send(1, m)
		brokertest.Elapse(interval)
	}
}

// consume runs a plain Subscribe loop on a queue of b until stop is called or the broker closes.
func consume(f *fixture, b *bourse.Broker, queue string, settle func(*bourse.Delivery) error) (id string, stop func()) {
	sub, err := b.Subscribe(f.Context(), queue, bourse.SubscribeOptions{})
	require.NoError(f, err)
	go func() {
		for {
			d, err := sub.Next(context.Background())
			if err != nil {
				return
			}
			_ = settle(d)
		}
	}()
	return sub.ID(), func() { require.NoError(f, sub.Close()) }
}

func (f *fixture) consume(settle func(*bourse.Delivery) error) (id string, stop func()) {
	return consume(f, f.b, "q", settle)
}

// nackIf fails the messages for which fails is true, and acks the others.
func nackIf(fails func(*bourse.Delivery) bool) func(*bourse.Delivery) error {
	return func(d *bourse.Delivery) error {
		if fails(d) {
			return d.Nack()
		}
		return d.Ack()
	}
}

func isBad(d *bourse.Delivery) bool { return string(d.Body) == "bad" }

var bad, good = bourse.Message{Body: []byte("bad")}, bourse.Message{}

func (f *fixture) stats() bourse.QueueStats {
	synctest.Wait()
	return brokertest.Stats(f, f.b, "q")
}

// problem returns the only problem with a reason that is not about one kind.
func (f *fixture) problem(reason string) bourse.JobProblem {
	f.Helper()
	all := slices.DeleteFunc(inspect.Stats(f, f.b).JobProblems, func(p bourse.JobProblem) bool { return p.Reason != reason || p.Kind != "" })
	require.Len(f, all, 1)
	require.Equal(f, "q", all[0].Queue)
	return all[0]
}

func (f *fixture) healthy() {
	f.Helper()
	require.Empty(f, inspect.Stats(f, f.b).JobProblems)
}

// staysHealthy lets d pass, and calls each every 10 seconds.
func (f *fixture) staysHealthy(d time.Duration, each func()) {
	f.Helper()
	for range d / (10 * time.Second) {
		each()
		brokertest.Elapse(10 * time.Second)
		f.healthy()
	}
	require.Empty(f, f.logged("WARN", ""))
}

// logged returns the lines about a problem at a level.
func (f *fixture) logged(level, reason string) []string {
	return f.lines("level="+level, "queue=q problem="+reason)
}

// lines returns the lines of the log that have all the parts.
func (f *fixture) lines(parts ...string) (lines []string) {
	synctest.Wait()
	f.log.mu.Lock()
	defer f.log.mu.Unlock()
	for line := range strings.Lines(f.log.text.String()) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			lines = append(lines, line)
		}
	}
	return lines
}
