package api_test

// Goal: after downtime, timers take effect in the order in which they were due, and a queue that is deleted with messages in it is
// logged. Method: a broker is closed or crashes, the test clock jumps, and another broker opens the directory. Package replicate runs the
// same cases on a cluster.

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func TestDowntimeKeepsTheOrderOfTimers(t *testing.T) {
	for _, c := range brokertest.DowntimeCases() {
		for _, how := range []string{"closed", "crashed", "suspended"} {
			if c.Get != "" && how == "closed" {
				continue // Close requeues the message
			}
			t.Run(c.Name+", "+how, func(t *testing.T) {
				clock, fs := newClock(), new(storage.MemFS)
				b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)})
				c.Prepare(ctx, t, b)
				barrier(t, b, clock)
				if how == "suspended" {
					brokertest.Jump(t, b, clock, brokertest.DowntimeLength)
				} else {
					if how == "crashed" {
						fs = crashed(fs)
					}
					require.NoError(t, b.Close())
					brokertest.Skip(clock, brokertest.DowntimeLength)
					b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs), ScheduleWait: bourse.NoWait})
				}
				clock.Advance(c.Then)
				have, gone := c.Result(b)
				require.Equal(t, c.Want, have)
				require.Equal(t, c.Gone, gone)
			})
		}
	}
}

// More messages are due than one command can expire, and a queue with later timers gets its commands in between.
func TestDowntimeWithALongBacklog(t *testing.T) {
	const many = 5000
	clock, fs := newClock(), new(storage.MemFS)
	dead := bourse.DeadLetter{RoutingKey: "work"}
	b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, bourse.Queue{Name: "work"},
		bourse.Queue{Name: "slow", TTL: 8 * time.Second, Expires: 18 * time.Second, DeadLetter: dead},
		bourse.Queue{Name: "fast", TTL: 4 * time.Second, Expires: 14 * time.Second, DeadLetter: dead})
	send(t, b, "slow", "last")
	brokertest.Backlog(t, b, many, bourse.Message{}, "fast")
	require.NoError(t, b.Close())
	brokertest.Skip(clock, time.Hour)
	b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)})
	barrier(t, b, clock)
	ends(t, b, "fast")
	held, err := brokertest.Browse(b, "work")
	require.NoError(t, err)
	require.Equal(t, many+1, len(held))
	require.Equal(t, "last", string(held[many].Body))
}

// The dead-letter queue is full, so the dead letters cannot leave before their queue expires, nor before a restart.
func TestQueueOutlastsItsDeadLetters(t *testing.T) {
	for _, p := range homes {
		testenv.InBubble(t, p.name, func(t *testing.T) {
			clock, fs := newClock(), new(storage.MemFS)
			b := open(t, p.options(t, clock, fs), bourse.Queue{Name: "work", MaxMessages: 1},
				bourse.Queue{Name: "q", TTL: time.Second, Expires: 5 * time.Second, Transient: p.transient,
					DeadLetter: bourse.DeadLetter{RoutingKey: "work"}})
			send(t, b, "work", "in the way")
			send(t, b, "q", "m")
			passes := func(d time.Duration) {
				for range d / time.Second {
					clock.Advance(time.Second)
					require.NoError(t, b.Declare(ctx)) // the work of the timers goes on meanwhile
				}
			}
			barrier(t, b, clock)
			passes(time.Second)
			testenv.Until(t, func() bool { return stats(t, b, "q").Dying == 1 })
			passes(20 * time.Second)
			if !p.transient {
				require.NoError(t, b.Close())
				b = open(t, p.options(t, clock, fs))
				passes(5 * time.Second)
			}
			require.Equal(t, 1, stats(t, b, "q").Dying)
			require.NoError(t, take(t, b, "work").AckSync(ctx))
			for exists(b, "q") {
				passes(time.Second)
			}
			require.Equal(t, []string{"m"}, drain(t, b, "work"))
		})
	}
}

// A full dead-letter queue that is unused still expires, and the dead letters that waited for it are parked.
func TestFullTargetExpires(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "work", MaxMessages: 1, Expires: 10 * time.Second},
		bourse.Queue{Name: "q", TTL: time.Second, Expires: 5 * time.Second, DeadLetter: bourse.DeadLetter{RoutingKey: "work"}})
	send(t, b, "work", "in the way")
	send(t, b, "q", "m")
	for range 60 {
		clock.Advance(time.Second)
	}
	require.False(t, exists(b, "work") || exists(b, "q"))
	require.Equal(t, []string{"m"}, drain(t, b, bourse.ParkingQueue))
}

func TestDeletionWithMessagesIsLogged(t *testing.T) {
	inProcessOnly(t, "the log is that of the server")
	remove := func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock) {
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "empty"}))
	}
	wait := func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) {
		advance(t, b, clock, time.Minute)
		ends(t, b, "q")
	}
	for name, c := range map[string]struct {
		queue  bourse.Queue
		end    func(*testing.T, *bourse.Broker, *bourse.TestClock)
		reason string
	}{
		"Delete":             {bourse.Queue{}, remove, "deleted"},
		"Delete, transient":  {bourse.Queue{Transient: true}, remove, "deleted"},
		"Expires":            {bourse.Queue{Expires: time.Minute}, wait, "expired"},
		"Expires, transient": {bourse.Queue{Expires: time.Minute, Transient: true}, wait, "expired"},
		"AutoDelete": {bourse.Queue{Transient: true, AutoDelete: true}, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock) {
			require.NoError(t, consume(t, b, "q", 1).Close())
		}, `"its last consumer left"`},
		"DeleteOnCancel": {bourse.Queue{DeleteOnCancel: true}, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock) {
			require.NoError(t, consume(t, b, "q", 1).Cancel(ctx))
		}, `"its last consumer left"`},
		"Close": {bourse.Queue{Transient: true}, func(*testing.T, *bourse.Broker, *bourse.TestClock) {},
			`"it is transient, and the broker closes"`},
	} {
		t.Run(name, func(t *testing.T) {
			l, clock := new(logged), newClock()
			q, empty := c.queue, c.queue
			q.Name = "q"
			empty.Name = "empty"
			b := open(t, bourse.Options{Clock: clock, Logger: slog.New(slog.NewTextHandler(l, nil))}, q, empty)
			send(t, b, "q", "1", "2")
			c.end(t, b, clock)
			require.NoError(t, b.Close())
			lines := slices.DeleteFunc(l.since(), func(line string) bool { return !strings.Contains(line, "is deleted") })
			want := fmt.Sprintf(`level=WARN msg="a queue is deleted with messages in it" queue=q count=2 reason=%s`, c.reason)
			require.Equal(t, []string{want}, lines)
		})
	}
}

// A consumer rejects its last message and leaves at once, which deletes the queue.
func TestLastConsumerLeavesDeadLetters(t *testing.T) {
	for name, q := range map[string]bourse.Queue{
		"AutoDelete": {Transient: true, AutoDelete: true}, "DeleteOnCancel": {DeleteOnCancel: true},
	} {
		t.Run(name, func(t *testing.T) {
			const rounds = 20
			b := open(t, bourse.Options{Clock: newClock(), Engine: onFS(t, new(storage.MemFS))}, bourse.Queue{Name: "dead"})
			q.Name = "q"
			q.DeadLetter.RoutingKey = "dead"
			for range rounds {
				require.NoError(t, b.Declare(ctx, q))
				send(t, b, "q", "m")
				s := consume(t, b, "q", 1)
				require.NoError(t, next(t, s).Reject("no"))
				if q.DeleteOnCancel {
					require.NoError(t, s.Cancel(ctx))
				}
				_ = s.Close() // the queue may be gone already
				require.False(t, exists(b, "q"))
			}
			barrier(t, b, nil)
			require.Equal(t, rounds, len(drain(t, b, "dead")))
		})
	}
}
