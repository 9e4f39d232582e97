package api_test

// Goal: a queue with Expires or AutoDelete is deleted at exactly the documented moment, and no caller sees a half-deleted queue. Method: a
// case for each rule under a test clock, for queues in the broker's log, in memory and with their own logs. Further cases add restarts,
// crashes, and consumers that arrive at the same moment.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/patience"
	"github.com/boursemq/bourse/storage"
)

// homes are the kinds of log that can hold a queue.
var homes = []home{{name: "broker's log"}, {name: "memory", transient: true}, {name: "own log", own: true}}

type home struct {
	name           string
	transient, own bool
}

func (p home) options(t require.TestingT, clock *bourse.TestClock, fs *storage.MemFS) bourse.Options {
	o := bourse.Options{Clock: clock, Engine: onFS(t, fs)}
	if p.own {
		o.Engine = brokertest.PerQueue(o.Engine)
	}
	return o
}

// exists reports whether b has the queue.
func exists(b *bourse.Broker, queue string) bool {
	_, ok := b.QueueStats(queue)
	return ok
}

// ends waits until the queue is gone, which needs no more time on the clock.
func ends(t require.TestingT, b *bourse.Broker, queue string) {
	for end := time.Now().Add(patience.Limit); exists(b, queue) || routesTo(b, queue); runtime.Gosched() {
		require.True(t, time.Now().Before(end), "queue %q is still there", queue)
	}
}

// Only a use of the queue restarts its timer.
func TestSemanticsExpires(t *testing.T) {
	const lease = 10 * time.Minute
	for _, c := range []struct {
		name string
		act  func(t *testing.T, b *bourse.Broker, def bourse.Queue)
		want time.Duration // from the declaration; the act is half way
	}{
		{"nothing", func(*testing.T, *bourse.Broker, bourse.Queue) {}, lease},
		{"publish", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) { send(t, b, "q", "m") }, lease},
		{"another queue", func(t *testing.T, b *bourse.Broker, def bourse.Queue) {
			def.Name = "other"
			require.NoError(t, b.Declare(ctx, def))
		}, lease},
		{"binding", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) {
			require.NoError(t, b.Declare(ctx, bourse.Binding{Exchange: "e", Queue: "q", Key: "k"}))
		}, lease},
		{"check", func(t *testing.T, b *bourse.Broker, def bourse.Queue) { require.NoError(t, b.Check(def)) }, lease},
		{"purge", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) {
			_, err := b.Purge(ctx, "q")
			require.NoError(t, err)
		}, lease},
		{"browse", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) {
			for _, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
				require.NoError(t, err)
			}
		}, lease},
		{"declare", func(t *testing.T, b *bourse.Broker, def bourse.Queue) { require.NoError(t, b.Declare(ctx, def)) }, lease * 3 / 2},
		{"declare, refused", func(t *testing.T, b *bourse.Broker, def bourse.Queue) {
			def.Priorities = 7
			require.ErrorIs(t, b.Declare(ctx, def), bourse.ErrPrecondition)
		}, lease},
		{"declare, among what is refused", func(t *testing.T, b *bourse.Broker, def bourse.Queue) {
			require.ErrorIs(t, b.Declare(ctx, def, bourse.Queue{Name: "r", Priorities: -1}), bourse.ErrInvalid)
			require.ErrorIs(t, b.Declare(ctx, def, bourse.Binding{Exchange: "no", Queue: "q"}), bourse.ErrNoExchange)
		}, lease},
		{"update", func(t *testing.T, b *bourse.Broker, def bourse.Queue) {
			def.Expires = 2 * lease
			require.NoError(t, b.Update(ctx, def))
		}, lease * 5 / 2},
		{"update, shorter", func(t *testing.T, b *bourse.Broker, def bourse.Queue) {
			def.Expires = 1
			require.NoError(t, b.Update(ctx, def))
		}, lease/2 + 1},
		{"update, equal", func(t *testing.T, b *bourse.Broker, def bourse.Queue) { require.NoError(t, b.Update(ctx, def)) }, lease},
		{"update, for ever", func(t *testing.T, b *bourse.Broker, def bourse.Queue) {
			def.Expires = 0
			require.NoError(t, b.Update(ctx, def))
		}, 0},
		{"get of nothing", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) {
			_, err := b.Get(ctx, "q")
			require.ErrorIs(t, err, bourse.ErrEmpty)
		}, lease * 3 / 2},
		{"get while it is paused", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) {
			require.NoError(t, b.Pause(ctx, "q"))
			_, err := b.Get(ctx, "q")
			require.ErrorIs(t, err, bourse.ErrHeldBack)
		}, lease * 3 / 2},
		{"get, not settled", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) {
			send(t, b, "q", "m")
			_, err := b.Get(ctx, "q")
			require.NoError(t, err)
		}, lease * 3 / 2},
		{"subscription that ended", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) {
			require.NoError(t, consume(t, b, "q", 1).Close())
		}, lease * 3 / 2},
		{"subscription", func(t *testing.T, b *bourse.Broker, _ bourse.Queue) { consume(t, b, "q", 1) }, 0},
	} {
		for _, p := range homes {
			t.Run(c.name+", "+p.name, func(t *testing.T) {
				clock := newClock()
				def := bourse.Queue{Name: "q", Expires: lease, Transient: p.transient}
				b := open(t, p.options(t, clock, new(storage.MemFS)), bourse.Exchange{Name: "e"}, def)
				advance(t, b, clock, lease/2)
				c.act(t, b, def)
				if c.want == 0 {
					advance(t, b, clock, 5*lease)
					require.True(t, exists(b, "q"))
					return
				}
				advance(t, b, clock, c.want-lease/2-1)
				require.True(t, exists(b, "q"))
				advance(t, b, clock, 1)
				ends(t, b, "q")
			})
		}
	}
}

// Expiry is like Delete: bindings and messages are gone, nothing is dead-lettered, and a new queue of that name starts empty.
func TestSemanticsExpiresAsDelete(t *testing.T) {
	for _, p := range homes {
		t.Run(p.name, func(t *testing.T) {
			clock := newClock()
			def := bourse.Queue{Name: "q", Expires: time.Second, Transient: p.transient}
			bound := bourse.Binding{Exchange: "e", Queue: "q"}
			b := open(t, p.options(t, clock, new(storage.MemFS)), bourse.Exchange{Name: "e", Kind: bourse.Fanout}, def, bound)
			require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e"}))
			require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e", Delay: time.Hour}))
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			advance(t, b, clock, time.Second)
			ends(t, b, "q")
			require.ErrorIs(t, b.Check(bound), bourse.ErrNotFound)
			require.ErrorIs(t, b.Publish(ctx, bourse.Message{Exchange: "e", Mandatory: true}), bourse.ErrUnroutable)
			require.ErrorIs(t, d.Ack(), bourse.ErrQueueGone)
			_, err = b.Get(ctx, "q")
			require.ErrorIs(t, err, bourse.ErrNotFound)
			_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			require.ErrorIs(t, err, bourse.ErrNotFound)
			require.Zero(t, stats(t, b, bourse.ParkingQueue).Enqueued)
			require.NoError(t, b.Declare(ctx, def))
			require.Zero(t, stats(t, b, "q").Enqueued)
			advance(t, b, clock, time.Second-1)
			require.True(t, exists(b, "q"))
			advance(t, b, clock, 1)
			ends(t, b, "q")
			require.Zero(t, b.Stats().Storage.References)
		})
	}
}

// Downtime counts. For a queue that had consumers, the timer starts at a clean Close, or after a crash at the next open.
func TestSemanticsExpiresOverRestarts(t *testing.T) {
	const lease = time.Hour
	for _, p := range homes {
		if p.transient {
			continue // it is gone with its broker
		}
		for _, c := range []struct {
			name            string
			attended, crash bool
			down            time.Duration
			left            time.Duration // of the lifetime at the open; 0: the queue is gone
		}{
			{"closed", false, false, lease/2 - 1, 1},
			{"closed for long", false, false, lease / 2, 0},
			{"crashed", false, true, lease/2 - 1, 1},
			{"crashed for long", false, true, lease / 2, 0},
			{"closed with a consumer", true, false, lease - 1, 1},
			{"closed with a consumer for long", true, false, lease, 0},
			{"crashed with a consumer", true, true, 5 * lease, lease},
		} {
			t.Run(c.name+", "+p.name, func(t *testing.T) {
				noLeaks(t)
				clock, fs := newClock(), new(storage.MemFS)
				b, err := bourse.NewBroker(ctx, p.options(t, clock, fs))
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Expires: lease}))
				send(t, b, "q", "m")
				if c.attended {
					consume(t, b, "q", 1)
				}
				advance(t, b, clock, lease/2)
				left := fs
				if c.crash {
					left = crashed(fs)
				}
				require.NoError(t, b.Close())
				brokertest.Step(clock, clock.Now().Add(c.down))
				b = open(t, p.options(t, clock, left))
				awaitServed(ctx, b) // the end of the last session has its time from the clock
				if c.left == 0 {
					ends(t, b, "q")
					require.Zero(t, b.Stats().Storage.References)
					require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Expires: lease}))
					require.Zero(t, stats(t, b, "q").Ready)
					c.left = lease
				}
				advance(t, b, clock, c.left-1)
				require.True(t, exists(b, "q"))
				advance(t, b, clock, 1)
				ends(t, b, "q")
			})
		}
	}
}

// A consumer that subscribes just as the queue expires either keeps the queue alive, or gets ErrNotFound.
func TestSemanticsExpiresOrIsUsed(t *testing.T) {
	for _, p := range homes {
		t.Run(p.name, func(t *testing.T) {
			clock := newClock()
			b := open(t, p.options(t, clock, new(storage.MemFS)))
			used, gone := 0, 0
			for i := range 60 {
				q := fmt.Sprint("q", i)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: q, Expires: time.Second, Transient: p.transient}))
				send(t, b, q, "m")
				barrier(t, b, clock)
				var both sync.WaitGroup
				both.Go(func() { brokertest.Step(clock, clock.Now().Add(time.Second)) }) // ends by itself
				s, err := b.Subscribe(ctx, q, bourse.SubscribeOptions{})
				both.Wait()
				if err != nil {
					require.True(t, errors.Is(err, bourse.ErrNotFound), "%v", err)
					gone++
					ends(t, b, q)
					continue
				}
				used++
				advance(t, b, clock, 3*time.Second)
				require.NoError(t, next(t, s).AckSync(ctx))
				require.True(t, exists(b, q))
				require.NoError(t, s.Close())
				advance(t, b, clock, time.Second)
				ends(t, b, q)
			}
			t.Logf("%d used, %d gone", used, gone)
		})
	}
}

// A Declare just as the queue expires leaves a usable queue: the old one or a new one.
func TestSemanticsExpiresOrIsDeclared(t *testing.T) {
	for _, p := range homes {
		t.Run(p.name, func(t *testing.T) {
			clock := newClock()
			b := open(t, p.options(t, clock, new(storage.MemFS)))
			for i := range 60 {
				def := bourse.Queue{Name: fmt.Sprint("q", i), Expires: time.Second, Transient: p.transient}
				require.NoError(t, b.Declare(ctx, def))
				barrier(t, b, clock)
				var both sync.WaitGroup
				both.Go(func() { brokertest.Step(clock, clock.Now().Add(time.Second)) }) // ends by itself
				declared := clock.Now()
				require.NoError(t, b.Declare(ctx, def))
				s, err := b.Subscribe(ctx, def.Name, bourse.SubscribeOptions{})
				brokertest.Rest(clock)
				both.Wait()
				if err != nil && clock.Now().After(declared) { // its time went by in between
					require.ErrorIs(t, err, bourse.ErrNotFound)
					continue
				}
				require.NoError(t, err)
				send(t, b, def.Name, "m")
				require.NoError(t, next(t, s).AckSync(ctx))
				require.NoError(t, s.Close())
			}
		})
	}
}

// A queue with AutoDelete is deleted with all its messages when its last consumer leaves.
func TestSemanticsAutoDelete(t *testing.T) {
	def := bourse.Queue{Name: "q", Transient: true, AutoDelete: true}
	bound := bourse.Binding{Exchange: "e", Queue: "q"}
	start := func(t *testing.T) (*bourse.Broker, *bourse.TestClock) {
		clock := newClock()
		return open(t, bourse.Options{Clock: clock}, bourse.Exchange{Name: "e", Kind: bourse.Fanout}, def, bound), clock
	}
	t.Run("it stays before the first", func(t *testing.T) {
		b, clock := start(t)
		send(t, b, "q", "m")
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Ack())
		require.NoError(t, b.Declare(ctx, def, bound))
		_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: -1})
		require.ErrorIs(t, err, bourse.ErrInvalid)
		advance(t, b, clock, 1000*time.Hour)
		require.True(t, exists(b, "q"))
	})
	t.Run("it goes when Close returns", func(t *testing.T) {
		b, _ := start(t)
		send(t, b, "q", "a", "b", "c")
		s := consume(t, b, "q", 1)
		d := next(t, s)
		got, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, s.Close())
		require.False(t, exists(b, "q"))
		require.ErrorIs(t, b.Check(bound), bourse.ErrNotFound)
		require.ErrorIs(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Mandatory: true}), bourse.ErrUnroutable)
		require.ErrorIs(t, d.Ack(), bourse.ErrUnknownDelivery)
		require.ErrorIs(t, got.Ack(), bourse.ErrQueueGone)
		require.Zero(t, stats(t, b, bourse.ParkingQueue).Enqueued)
		require.NoError(t, b.Declare(ctx, def))
		require.Zero(t, stats(t, b, "q").Enqueued)
		require.NoError(t, s.Close())
		require.True(t, exists(b, "q"), "a close of what was closed is nobody's leaving")
	})
	t.Run("the last of several", func(t *testing.T) {
		b, _ := start(t)
		first, second := consume(t, b, "q", 1), consume(t, b, "q", 1)
		require.NoError(t, b.Declare(ctx, def)) // changes nothing
		require.NoError(t, first.Close())
		require.True(t, exists(b, "q"))
		send(t, b, "q", "m")
		require.NoError(t, next(t, second).Ack())
		third := consume(t, b, "q", 1)
		require.NoError(t, second.Close())
		require.True(t, exists(b, "q"))
		require.NoError(t, third.Close())
		require.False(t, exists(b, "q"))
	})
	t.Run("the end of Work", func(t *testing.T) {
		b, _ := start(t)
		worked, stop := make(chan error), make(chan struct{})
		working, cancel := context.WithCancel(ctx)
		go func() { // ends with working
			worked <- b.Work(working, "q", func(context.Context, *bourse.Delivery) error { close(stop); return nil }, bourse.WorkOptions{})
		}()
		send(t, b, "q", "m")
		<-stop
		require.True(t, exists(b, "q"))
		cancel()
		require.NoError(t, <-worked)
		require.False(t, exists(b, "q"))
	})
	t.Run("a subscription that was given up", func(t *testing.T) {
		b, _ := start(t)
		over, cancel := context.WithCancel(ctx)
		cancel()
		_, err := b.Subscribe(over, "q", bourse.SubscribeOptions{})
		require.ErrorIs(t, err, context.Canceled)
		require.True(t, exists(b, "q"), "it has not begun")
	})
	t.Run("with Expires", func(t *testing.T) {
		b, clock := start(t)
		both := bourse.Queue{Name: "both", Transient: true, AutoDelete: true, Expires: time.Hour}
		for range 2 {
			require.NoError(t, b.Declare(ctx, both))
			advance(t, b, clock, time.Hour-1)
			s := consume(t, b, "both", 1)
			advance(t, b, clock, time.Hour)
			require.True(t, exists(b, "both"))
			require.NoError(t, b.Declare(ctx, both))
			require.NoError(t, s.Close())
			require.False(t, exists(b, "both"))
		}
		require.NoError(t, b.Declare(ctx, both))
		advance(t, b, clock, time.Hour)
		ends(t, b, "both")
	})
	t.Run("it is fixed", func(t *testing.T) {
		b, _ := start(t)
		var differs *bourse.PreconditionError
		require.ErrorAs(t, b.Declare(ctx, bourse.Queue{Name: "q", Transient: true}), &differs)
		require.Equal(t, []bourse.FieldDiff{{Field: "AutoDelete", Have: "true", Want: "false"}}, differs.Fields)
		require.ErrorAs(t, b.Update(ctx, bourse.Queue{Name: "q", Transient: true}), &differs)
		changed := def
		changed.TTL = time.Hour
		require.NoError(t, b.Update(ctx, changed))
		s := consume(t, b, "q", 1)
		require.NoError(t, b.Update(ctx, def))
		require.NoError(t, s.Close())
		require.False(t, exists(b, "q"))
	})
}

// A consumer that subscribes while the last one leaves either keeps the queue, or finds none. A Declare then creates a queue that stays
// until it is used.
func TestSemanticsAutoDeleteAtOnce(t *testing.T) {
	b := open(t, bourse.Options{})
	def := bourse.Queue{Name: "q", Transient: true, AutoDelete: true}
	kept, gone := 0, 0
	for range 300 {
		require.NoError(t, b.Declare(ctx, def))
		last, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.NoError(t, err)
		send(t, b, "q", "old")
		var all sync.WaitGroup
		all.Go(func() { // ends by itself
			if err := last.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		})
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		if err != nil {
			require.ErrorIs(t, err, bourse.ErrNotFound)
			gone++
			require.NoError(t, b.Declare(ctx, def))
			s, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{}) // the queue of the declare is there, and empty
			require.NoError(t, err)
			all.Wait()
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Mandatory: true}), "it stays")
			require.NoError(t, next(t, s).Ack())
			send(t, b, "q", "new")
			require.Equal(t, "new", string(next(t, s).Body))
		} else {
			kept++
			all.Wait()
			require.Equal(t, "old", string(next(t, s).Body))
		}
		require.NoError(t, s.Close())
		require.False(t, exists(b, "q"))
	}
	t.Logf("%d kept, %d gone", kept, gone)
}

// A publish to an exchange succeeds although one of its queues is being deleted, and the other queues get the message.
func TestSemanticsAutoDeletePublish(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Exchange{Name: "e", Kind: bourse.Fanout}, bourse.Queue{Name: "kept"},
		bourse.Binding{Exchange: "e", Queue: "kept"})
	stop := make(chan struct{})
	var both sync.WaitGroup
	both.Go(func() { // ends with stop
		for {
			select {
			case <-stop:
				return
			default:
			}
			def := bourse.Queue{Name: "q", Transient: true, AutoDelete: true}
			if err := b.Declare(ctx, def, bourse.Binding{Exchange: "e", Queue: "q"}); err != nil {
				t.Errorf("declare: %v", err)
				return
			}
			s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			if err != nil {
				t.Errorf("subscribe: %v", err)
				return
			}
			if err := s.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		}
	})
	const n = 2000
	for range n {
		require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e"}))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}))
	}
	close(stop)
	both.Wait()
	require.Equal(t, n, stats(t, b, "kept").Ready)
}

// To delete a queue without losing its messages, let them all expire at once, and delete the queue when it is empty.
func TestSemanticsDeleteDeadLetters(t *testing.T) {
	clock, fs := newClock(), new(storage.MemFS)
	b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, bourse.Queue{Name: "dead"},
		bourse.Exchange{Name: "dlx", Kind: bourse.Fanout}, bourse.Binding{Exchange: "dlx", Queue: "dead"})
	def := bourse.Queue{Name: "q", Priorities: 2, DeadLetter: bourse.DeadLetter{Exchange: "dlx"}}
	require.NoError(t, b.Declare(ctx, def))
	send(t, b, "q", "held", "a", "b")
	sendWith(t, b, "q", "memory", bourse.Message{Transient: true})
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	advance(t, b, clock, time.Second)
	def.TTL = 1
	require.NoError(t, b.Update(ctx, def))
	barrier(t, b, clock)
	empty := bourse.DeleteOnly{IfEmpty: true}
	require.ErrorIs(t, b.DeleteIf(ctx, empty, bourse.Queue{Name: "q"}), bourse.ErrNotEmpty, "one is unacked")
	require.NoError(t, b.Close())
	b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, crashed(fs))})
	require.ErrorIs(t, d.Ack(), bourse.ErrUnknownDelivery)
	barrier(t, b, clock)
	require.NoError(t, b.DeleteIf(ctx, empty, bourse.Queue{Name: "q"}))
	require.ElementsMatch(t, []string{"held", "a", "b", "memory"}, drain(t, b, "dead"))
}

// Goal: Update of a queue in use loses no message and no consumer, the backlog follows the new settings, and Declare compares with them.
// Method: a row for each field, under a test clock; then across a restart and a crash.

func TestSemanticsUpdateTTL(t *testing.T) {
	const s = time.Second
	for _, row := range []struct {
		name     string
		from, to time.Duration
		own      time.Duration // Message.TTL
		want     time.Duration // from the arrival; 0: never
	}{
		{"from none", 0, 10 * s, 0, 10 * s},
		{"to none", 10 * s, 0, 0, 0},
		{"to none, with its own", 10 * s, 0, 20 * s, 20 * s},
		{"longer", 10 * s, 20 * s, 0, 20 * s},
		{"shorter", 20 * s, 10 * s, 0, 10 * s},
		{"shorter than its own", 0, 10 * s, 20 * s, 10 * s},
		{"longer than its own", 10 * s, 30 * s, 20 * s, 20 * s},
		{"so short that it is over", 20 * s, 2 * s, 0, 5 * s},
		{"not at all", 20 * s, bourse.NoWait, 0, 5 * s},
		{"not at all, with its own", 0, bourse.NoWait, 20 * s, 5 * s},
	} {
		t.Run(row.name, func(t *testing.T) {
			clock := newClock()
			b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", TTL: row.from})
			m := bourse.Message{RoutingKey: "q", TTL: row.own}
			require.NoError(t, b.Publish(ctx, m))
			c := consume(t, b, "q", 1)
			back := next(t, c) // comes back with the rest of its time
			require.NoError(t, b.Publish(ctx, m))
			require.NoError(t, back.Release(0))
			delivered := next(t, c)
			advance(t, b, clock, 5*s) // Update comes after that
			require.NoError(t, b.Update(ctx, bourse.Queue{Name: "q", TTL: row.to}))
			switch {
			case row.want == 0:
				advance(t, b, clock, time.Hour)
				require.Equal(t, 1, stats(t, b, "q").Ready)
				require.Zero(t, stats(t, b, "q").Expired)
				return
			case row.want > 5*s:
				advance(t, b, clock, row.want-5*s-1)
				require.Equal(t, 1, stats(t, b, "q").Ready)
				advance(t, b, clock, 1)
			}
			require.Zero(t, stats(t, b, "q").Ready)
			require.EqualValues(t, 1, stats(t, b, "q").Expired)
			require.NoError(t, delivered.Release(0)) // over, too
			barrier(t, b, clock)
			require.Zero(t, stats(t, b, "q").Ready)
			require.EqualValues(t, 2, stats(t, b, "q").Expired)
		})
	}
}

// Messages of all kinds expire under the new TTL in their order of arrival, interleaved with those that have their own TTL.
func TestSemanticsUpdateTTLOfMany(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Priorities: 3})
	const n = 300 // more than a block
	start := clock.Now()
	for i := range n {
		m := bourse.Message{RoutingKey: "q", Priority: uint8(i % 3)}
		if i%5 == 0 {
			m.TTL = time.Hour
		}
		require.NoError(t, b.Publish(ctx, m))
		advance(t, b, clock, time.Second)
	}
	require.NoError(t, b.Update(ctx, bourse.Queue{Name: "q", Priorities: 2, TTL: n * time.Second}))
	for i := range n {
		require.EqualValues(t, i+1, stats(t, b, "q").Expired, "at %v", clock.Now().Sub(start))
		advance(t, b, clock, time.Second)
	}
	require.Zero(t, stats(t, b, "q").Ready)
}

func TestSemanticsUpdateKeepsEverything(t *testing.T) {
	clock := newClock()
	q := bourse.Queue{Name: "q", Priorities: 5, MaxRetries: bourse.NoLimit}
	fs := &storage.MemFS{}
	b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, q, bourse.Exchange{Name: "dead"},
		bourse.Queue{Name: "dlq"}, bourse.Binding{Exchange: "dead", Queue: "dlq", Key: "q"})
	c := consume(t, b, "q", 2)
	for i := range 10 {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: uint8(i % 5), Body: []byte{'a' + byte(i)}}))
	}
	one, two := next(t, c), next(t, c)
	q.Priorities = 2
	q.MaxRetries = 1
	q.AckDeadline = time.Minute
	q.Retry = bourse.Backoff{Min: time.Second}
	q.DeadLetter = bourse.DeadLetter{Exchange: "dead"}
	require.NoError(t, b.Update(ctx, q))
	require.NoError(t, b.Declare(ctx, q), "it is so now")
	require.NoError(t, b.Check(q))
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "q"}), bourse.ErrPrecondition)

	before := stats(t, b, "q")
	require.Equal(t, []int{8, 2, 1}, []int{before.Ready, before.Unacked, before.Consumers})
	require.NoError(t, one.Ack()) // the deliveries stay valid
	require.NoError(t, two.Nack())
	require.Equal(t, clock.Now().Add(time.Minute).UnixNano(), next(t, c).Deadline().UnixNano(), "a new delivery")
	advance(t, b, clock, time.Second) // the new pause
	require.Zero(t, stats(t, b, "q").Delayed)

	for _, reopen := range []bool{false, true} {
		if reopen {
			fs = crashed(fs)
			b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)})
		}
		require.NoError(t, b.Check(q))
		s := stats(t, b, "q")
		require.Equal(t, 9, s.Ready+s.Unacked)
	}
	// After the restart the consumers are gone; levels above the highest are the highest, in order of arrival.
	require.Equal(t, []string{"b", "c", "d", "e", "g", "h", "i", "j", "f"}, withoutFirst(t, b))
	barrier(t, b, clock)
	require.Equal(t, 1, stats(t, b, "dlq").Ready, "a second failure is one too many now")
}

// withoutFirst drains q, after the death of its first message.
func withoutFirst(t *testing.T, b *bourse.Broker) []string {
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.Equal(t, 1, d.Failures)
	first := string(d.Body)
	require.NoError(t, d.Reject("no"))
	return append([]string{first}, drain(t, b, "q")...)
}

// A context may end at any point of a Declare or an Update. Unless the error is ErrUnknownOutcome, nothing has changed.
func TestDeclareAndUpdateGivenUp(t *testing.T) {
	for name, q := range map[string]bourse.Queue{
		"durable": {Name: "q"}, "expires": {Name: "q", Expires: time.Hour}, "transient": {Name: "q", Transient: true},
		"transient, expires": {Name: "q", Transient: true, Expires: time.Hour},
	} {
		changed := q
		changed.TTL = time.Minute
		t.Run(name, func(t *testing.T) {
			given := 0
			for looks := 0; ; looks++ {
				b := open(t, bourse.Options{})
				declared := b.Declare(endsAfter(looks), q)
				if declared != nil {
					given++
					require.ErrorIs(t, declared, context.Canceled)
					if !errors.Is(declared, bourse.ErrUnknownOutcome) {
						require.ErrorIs(t, b.Check(q), bourse.ErrNotFound)
					}
				}
				require.NoError(t, b.Declare(ctx, q))
				updated := b.Update(endsAfter(looks), changed)
				if updated != nil {
					given++
					require.ErrorIs(t, updated, context.Canceled)
					if !errors.Is(updated, bourse.ErrUnknownOutcome) {
						require.NoError(t, b.Check(q))
					}
				}
				if declared == nil && updated == nil {
					break
				}
			}
			require.Positive(t, given)
		})
	}
}

// endsAfter is a context that ends after it has been checked a given number of times.
func endsAfter(looks int) context.Context {
	inner, end := context.WithCancel(ctx)
	return &countedContext{inner, end, looks}
}

type countedContext struct {
	context.Context
	end   context.CancelFunc
	looks int
}

func (c *countedContext) Err() error {
	c.looks--
	if c.looks < 0 {
		c.end()
	}
	return c.Context.Err()
}

// Goal: all calls validate and normalize a declaration alike. Method: what Declare refuses or normalizes is passed to the other calls.

// Delete uses only the names. Invalid settings must not reach the log, where they could not be decoded.
func TestDeleteLooksAtNames(t *testing.T) {
	dir := t.TempDir()
	ds := []bourse.Declaration{
		bourse.Queue{Name: "q"}, bourse.Exchange{Name: "e"},
		bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{RoutingKey: "q"}},
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	for _, bad := range []bourse.Declaration{
		bourse.Queue{Name: "q", Retry: bourse.Backoff{Factor: 11}},
		bourse.Queue{Name: "q", Retry: bourse.Backoff{Pauses: make([]time.Duration, bourse.MaxPauses+1)}},
		bourse.Exchange{Name: "e", Kind: 200, Alternate: "\xff"},
		bourse.Schedule{Name: "s", Message: bourse.Message{ID: "given"}},
		bourse.Schedule{Name: "s", Message: bourse.Message{Headers: map[string]any{"no value": struct{}{}}}},
	} {
		require.NoError(t, b.Declare(ctx, ds...))
		require.NoError(t, b.Delete(ctx, bad), "%+v", bad)
		require.Error(t, b.Check(ds...), "%+v", bad)
	}
	require.NoError(t, b.Close())
	b, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Close())
}

// Check takes a cron expression as Declare does: as it stands in a crontab, in capitals or not.
func TestCheckReadsCronAsDeclareDoes(t *testing.T) {
	s := bourse.Schedule{Name: "s", Cron: "\t0  3\t* * Sat-Sun\n", Message: bourse.Message{RoutingKey: "q"}}
	b := open(t, bourse.Options{}, s)
	require.NoError(t, b.Check(s))
	s.Cron = "0 3 * * SAT-SUN"
	require.NoError(t, b.Check(s))
	s.Cron = "0 4 * * SAT-SUN"
	require.ErrorIs(t, b.Check(s), bourse.ErrPrecondition)
}

// Declarations beyond a limit do not reach the log, and neither do duplicates within a call.
func TestSemanticsDeclareCountsFirst(t *testing.T) {
	inProcessOnly(t, "a call of that size is refused before it is sent")
	b := open(t, bourse.Options{}, bourse.Exchange{Name: "h", Kind: bourse.HeadersMatch}, bourse.Queue{Name: "q"})
	large, many := make([]bourse.Declaration, 2000), make([]bourse.Declaration, bourse.MaxBindings+1)
	for i := range large {
		large[i] = bourse.Binding{Exchange: "h", Queue: "q", Key: strconv.Itoa(i), Headers: map[string]any{"h": long(60 << 10)}}
	}
	for i := range many {
		many[i] = bourse.Binding{Exchange: "h", Queue: "q", Key: strconv.Itoa(i)}
	}
	more := make([]bourse.Declaration, bourse.MaxDeclarations+1)
	before := b.Stats().Storage
	for says, call := range map[string]func() error{
		"declare: 250001 declarations in one call, the limit is 250000": func() error { return b.Declare(ctx, more...) },
		"delete: 250001 declarations in one call, the limit is 250000":  func() error { return b.Delete(ctx, more...) },
		"the limit is 100000 bindings":                                  func() error { return b.Declare(ctx, many...) },
		"the limit is 67108864 bytes for all bindings":                  func() error { return b.Declare(ctx, large...) },
		"the limit is 67108864 bytes for the bindings of one call":      func() error { return b.Delete(ctx, large...) },
	} {
		err := call()
		require.ErrorIs(t, err, bourse.ErrTooMany, says)
		require.ErrorContains(t, err, says)
	}
	require.Equal(t, before.Records, b.Stats().Storage.Records)

	require.NoError(t, b.Declare(ctx, large[:100]...))
	require.NoError(t, b.Declare(ctx, slices.Repeat(large[:100], 20)...))
	require.Less(t, b.Stats().Storage.Written-before.Written, uint64(16<<20), "6 MB for each call")
}

// A call that exceeds a limit by this node's view may not exceed it at the leader.
func TestSemanticsDeclareCountsWhereItLeads(t *testing.T) {
	e := &leadEngine{Engine: onFS(t, new(storage.MemFS))}
	b := open(t, bourse.Options{Engine: e, MaxQueues: 1}, bourse.Queue{Name: "q"})
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "more"}), bourse.ErrTooMany)
	e.machine.Lead(false)
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "more"}), bourse.ErrNotLeader)
	e.machine.Lead(true)
	require.ErrorIs(t, b.Declare(ctx, bourse.Queue{Name: "more"}), bourse.ErrTooMany)
}

// No command processes thousands of bindings itself.
func TestLongDeclareAndDeleteAreDrafted(t *testing.T) {
	b, err := bourse.NewBroker(ctx, bourse.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	ds := []bourse.Declaration{bourse.Exchange{Name: "x", Kind: bourse.Topic}, bourse.Queue{Name: "q"}}
	for i := range 1100 {
		ds = append(ds, bourse.Binding{Exchange: "x", Queue: "q", Key: fmt.Sprint("a.", i)})
	}
	require.ErrorIs(t, b.Declare(ctx, ds[1:]...), bourse.ErrNoExchange)
	require.ErrorIs(t, b.Check(ds[1]), bourse.ErrNotFound)
	for _, gone := range [][]bourse.Declaration{ds[:1], ds[1:2], ds[2:]} {
		require.NoError(t, b.Declare(ctx, ds...))
		require.NoError(t, b.Check(ds...))
		require.ErrorIs(t, b.DeleteIf(ctx, bourse.DeleteOnly{IfUnused: true}, ds[0]), bourse.ErrInUse)
		require.NoError(t, b.Delete(ctx, gone...))
		require.Error(t, b.Check(ds[1000]))
	}
	require.Zero(t, undrafted(b))
}
