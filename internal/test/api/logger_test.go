package api_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: the log shows which message died and why, and at Debug which deliveries failed. A million deaths take a few lines. Method: messages
// die in every way, and a test clock triggers the summary lines.

func TestDeathsAreLogged(t *testing.T) {
	l, clock := new(logged), newClock()
	b := open(t, bourse.Options{Clock: clock, Logger: slog.New(slog.NewTextHandler(l, nil))},
		bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Queue{Name: "dlq"}, bourse.Binding{Exchange: "dead", Queue: "dlq"},
		bourse.Queue{Name: "mail", MaxRetries: 1, DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Queue{Name: "kept", MaxMessages: 1, Overflow: bourse.DeadLetterHead, DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Queue{Name: "plain", AckDeadline: time.Minute, MaxRetries: bourse.NoRetry},
		bourse.Queue{Name: "lost", MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{Discard: true}})
	put := func(m bourse.Message) { require.NoError(t, b.Publish(ctx, m)) }
	get := func(queue string) *bourse.Delivery {
		d, err := b.Get(ctx, queue)
		require.NoError(t, err)
		return d
	}
	requireLogged := func(lines ...string) {
		t.Helper()
		for i, line := range lines {
			lines[i] = "level=WARN msg=" + line
		}
		require.Equal(t, lines, l.flushed(t, b))
	}

	put(bourse.Message{RoutingKey: "mail", ID: "m1"})
	require.NoError(t, get("mail").Nack())
	require.Empty(t, l.flushed(t, b), "it comes again")
	require.NoError(t, get("mail").Nack())
	requireLogged(`"a message is dead-lettered" queue=mail id=m1 attempt=2 reason=delivery_limit err=""`)
	put(bourse.Message{RoutingKey: "mail", ID: "m2"})
	require.NoError(t, get("mail").Reject("no such address"))
	requireLogged(`"a message is dead-lettered" queue=mail id=m2 attempt=1 reason=rejected err="no such address"`)
	put(bourse.Message{RoutingKey: "mail", ID: "m3", TTL: time.Second})
	advance(t, b, clock, time.Second)
	requireLogged(`"a message is dead-lettered" queue=mail id=m3 attempt=0 reason=expired err=""`)
	put(bourse.Message{RoutingKey: "kept", ID: "k1"})
	put(bourse.Message{RoutingKey: "kept", ID: "k2"})
	requireLogged(`"a message is dead-lettered" queue=kept id=k1 attempt=0 reason=maxlen err=""`)
	put(bourse.Message{RoutingKey: "plain", ID: "p1"})
	get("plain")
	advance(t, b, clock, time.Minute)
	requireLogged(`"a message is parked" queue=plain id=p1 attempt=1 reason=delivery_limit err="no verdict before the deadline"`)
	put(bourse.Message{RoutingKey: "lost", ID: "l1"})
	require.NoError(t, get("lost").Nack())
	requireLogged(`"a message is dropped, since its queue discards dead letters" queue=lost id="" attempt=1 reason=delivery_limit err=""`)
}

// A wave of deaths logs a line for each of the first few, then one count per minute, and a last count at Close.
func TestManyDeathsAreCounted(t *testing.T) {
	l, clock := new(logged), newClock()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock, Logger: slog.New(slog.NewTextHandler(l, nil))})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	die := func(n int) {
		for i := range n {
			send(t, b, "q", fmt.Sprint(i))
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.NoError(t, d.Reject("no"))
		}
	}
	const alone = 10
	const more = `level=WARN msg="more messages died" queue=q reason=rejected count=`
	die(500)
	lines := l.flushed(t, b)
	require.Len(t, lines, alone)
	advance(t, b, clock, time.Minute)
	require.Equal(t, []string{fmt.Sprint(more, 500-alone)}, l.flushed(t, b))
	die(7)
	require.Empty(t, l.flushed(t, b))
	advance(t, b, clock, time.Minute)
	require.Equal(t, []string{more + "7"}, l.flushed(t, b))
	advance(t, b, clock, time.Minute+1)
	die(alone + 3)
	lines = l.flushed(t, b)
	require.Contains(t, lines[0], "problem=jobs_failing")
	require.Len(t, lines[1:], alone, "another wave")
	require.NoError(t, b.Close())
	require.Equal(t, []string{more + "3"}, l.since())
}

// A queue without backoff dead-letters many messages in a short outage. That is logged once, with the remedy.
func TestQueueWithoutBackoffIsLogged(t *testing.T) {
	l, clock := new(logged), newClock()
	limited := func(name string, retries int, retry bourse.Backoff) bourse.Queue {
		return bourse.Queue{Name: name, MaxRetries: retries, Retry: retry}
	}
	b := open(t, bourse.Options{Clock: clock, Logger: slog.New(slog.NewTextHandler(l, nil))},
		limited("weak", 2, bourse.Backoff{}), limited("slow", 2, bourse.Backoff{}),
		limited("pausing", 2, bourse.Backoff{Min: 1}), limited("once", bourse.NoRetry, bourse.Backoff{}))
	die := func(queue string, apart time.Duration) (told []string) {
		for range 6 {
			send(t, b, queue, "x")
			for stats(t, b, queue).Ready+stats(t, b, queue).Delayed > 0 {
				advance(t, b, clock, 1)
				d, err := b.Get(ctx, queue)
				require.NoError(t, err)
				require.NoError(t, d.Nack())
				barrier(t, b, clock)
			}
			advance(t, b, clock, apart)
		}
		for _, line := range l.flushed(t, b) {
			if !strings.Contains(line, " attempt=") {
				told = append(told, line)
			}
		}
		return told
	}
	require.Equal(t, []string{`level=WARN msg="a queue loses messages within a second, since it has no retry backoff" ` +
		`queue=weak cure="Queue.Retry: bourse.DefaultBackoff"`}, die("weak", time.Second/4))
	require.Empty(t, die("weak", 0), "it was told")
	require.Empty(t, die("slow", time.Second))
	require.Empty(t, die("pausing", 0))
	require.Empty(t, die("once", 0), "a pause would not help")
}

func TestMissedDeadlineIsLogged(t *testing.T) { synctest.Test(t, testMissedDeadlineIsLogged) }

func testMissedDeadlineIsLogged(t *testing.T) {
	l, clock := new(logged), newClock()
	b := open(t, bourse.Options{Clock: clock, Logger: slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))},
		bourse.Queue{Name: "q", AckDeadline: time.Minute})
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "m1"}))
	for i := range 2 {
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		advance(t, b, clock, time.Minute)
		var lines []string
		testenv.Until(t, func() bool { lines = append(lines, l.flushed(t, b)...); return len(lines) > 0 })
		require.Equal(t, []string{fmt.Sprintf(`level=DEBUG msg="a deadline was missed" queue=q id=m1 attempt=%d`, i+1)}, lines)
		require.ErrorIs(t, d.AckSync(ctx), bourse.ErrStaleDelivery)
	}
}

type quietFailure struct{}

func (*quietFailure) Error() string { return "quiet" }

// Repeated failures that cause no death are logged once, with the remedy: a nil pointer returned as an error, and a handler that exceeds
// its ack deadline, so that its work is repeated again and again.
func TestRepeatedFailuresAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(logged)
		b := open(t, bourse.Options{Logger: slog.New(slog.NewTextHandler(l, nil))},
			bourse.Queue{Name: "nil", Retry: bourse.DefaultBackoff}, bourse.Queue{Name: "slow", AckDeadline: time.Minute})
		work := func(queue string, h func(attempt int) error) {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: "m"}))
			run, stop := context.WithCancel(ctx)
			defer stop()
			require.NoError(t, b.Work(run, queue, func(_ context.Context, d *bourse.Delivery) error {
				if d.Failures == 2 {
					stop()
					return nil
				}
				return h(d.Failures + 1)
			}, bourse.WorkOptions{}))
		}
		work("nil", func(int) error {
			var nobody *quietFailure
			return nobody
		})
		const hollow = `level=WARN msg="a handler returned a nil pointer as its error, which counts as a failure: return nil itself" `
		const first = `level=WARN msg="a job failed; further failures of its kind are summarized" `
		require.Equal(t, []string{
			hollow + `queue=nil id=m attempt=1 err="a nil *api_test.quietFailure"`, first + `queue=nil kind="" id=m attempt=1 err=quiet`,
		}, l.flushed(t, b))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "slow", ID: "m"}))
		require.NoError(t, b.WorkOne(ctx, "slow", func(context.Context, *bourse.Delivery) error {
			<-time.After(2*time.Minute + time.Second/2)
			return nil
		}, bourse.WorkOptions{}))
		const late = `level=WARN msg="a handler finished after the ack deadline, and its message was requeued" queue=slow id=m attempt=`
		const cure = ` cure="WorkOptions.AutoExtend, or a longer Queue.AckDeadline"`
		lines := l.flushed(t, b)
		require.Subset(t, lines, []string{
			late + "1" + cure,
			first + `queue=slow kind="" id=m attempt=1 err="the handler returned after the deadline of the delivery"`,
		})
		require.Equal(t, 1, strings.Count(strings.Join(lines, "\n"), late))
	})
}

// A schedule without effect is logged: once if no queue gets its message, and each time that it skips missed runs.
func TestIdleScheduleIsLogged(t *testing.T) {
	l, clock := new(logged), newClock()
	opts := bourse.Options{Dir: simulatedDir(t), Clock: clock}
	require.NoError(t, open(t, opts).Close()) // the first start logs a line of its own
	opts.Logger = slog.New(slog.NewTextHandler(l, nil))
	b := open(t, opts, bourse.Queue{Name: "mail"},
		bourse.Schedule{Name: "astray", Every: time.Hour, Message: bourse.Message{Exchange: "mial"}},
		bourse.Schedule{Name: "right", Every: time.Hour, CatchUp: bourse.CatchUpSkip, Message: bourse.Message{RoutingKey: "mail"}})
	require.NoError(t, b.Pause(ctx, "mail")) // or the log would say that it has no worker
	advance(t, b, clock, 3*time.Hour)
	const dropped = `level=WARN msg="the message of a schedule is dropped, since it is unroutable" `
	require.Equal(t, []string{dropped + `schedule=astray exchange=mial key=""`}, l.flushed(t, b))
	require.NoError(t, b.Delete(ctx, bourse.Schedule{Name: "astray"}))
	require.NoError(t, b.Close())
	for limit := clock.Now().Add(5*time.Hour + 2*time.Minute); brokertest.Step(clock, limit); {
	}
	b = open(t, opts,
		bourse.Schedule{Name: "right", Every: time.Hour, CatchUp: bourse.CatchUpSkip, Message: bourse.Message{RoutingKey: "mail"}})
	barrier(t, b, clock)
	require.Equal(t, []string{`level=WARN msg="a schedule was late, and skips its missed runs" schedule=right count=5`}, l.flushed(t, b))
}

// Goal: whatever a log handler does, the broker keeps running. Method: handlers that block, panic or call the broker get a record from the
// goroutine that applies the log, where blocking would be worst.

// handling is a log handler that only calls a function, which gets the message.
type handling func(text string)

func (h handling) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

func (h handling) WithAttrs([]slog.Attr) slog.Handler { return h }

func (h handling) WithGroup(string) slog.Handler { return h }

func (h handling) Handle(_ context.Context, r slog.Record) error {
	h(r.Message)
	return nil
}

// cramped declares a queue whose dead-letter queue is full, which is logged on the goroutine that applies the log.
var cramped = []bourse.Declaration{
	bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "dead"}}, bourse.Exchange{Name: "dead", Kind: bourse.Fanout},
	bourse.Queue{Name: "small", MaxMessages: 1}, bourse.Binding{Exchange: "dead", Queue: "small"},
	bourse.Queue{Name: "alerts"},
}

const noRoom = "a dead letter cannot be moved now"

// cramp makes a dead letter meet the full dead-letter queue.
func cramp(t *testing.T, b *bourse.Broker) {
	send(t, b, "small", "x")
	send(t, b, "q", "dead")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.Reject("no"))
}

func TestLogHandlerPublishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var at atomic.Pointer[bourse.Broker]
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: slog.New(handling(func(text string) {
			if b := at.Load(); b != nil {
				_ = b.Publish(ctx, bourse.Message{RoutingKey: "alerts", Body: []byte(text)})
			}
		}))})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, cramped...))
		at.Store(b)
		cramp(t, b)
		s, err := b.Subscribe(ctx, "alerts", bourse.SubscribeOptions{})
		require.NoError(t, err)
		for {
			d := next(t, s)
			require.NoError(t, d.Ack())
			if string(d.Body) == noRoom {
				break
			}
		}
		require.NoError(t, b.Close())
	})
}

// A log handler can close the broker, and Close returns to it.
func TestLogHandlerCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var at atomic.Pointer[bourse.Broker]
		closed := make(chan error, 1)
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: slog.New(handling(func(text string) {
			if b := at.Load(); b != nil && text == noRoom {
				closed <- b.Close()
			}
		}))})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, cramped...))
		at.Store(b)
		cramp(t, b)
		require.NoError(t, <-closed)
		require.ErrorIs(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}), bourse.ErrClosed)
	})
}

func TestLogHandlerBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked, release := make(chan struct{}), make(chan struct{})
		handler := handling(func(text string) {
			if text == noRoom {
				close(blocked)
				<-release
			}
		})
		fs := new(storage.MemFS)
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10, CheckpointBytes: 256 << 10,
			Logger: slog.New(handler), MinFreeDisk: 1 << 20})
		require.NoError(t, err)
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e, Logger: slog.New(handler)})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, cramped...))
		cramp(t, b)
		<-blocked

		body := strings.Repeat("x", 10_000)
		for i := range 100 { // several files of the log
			send(t, b, "alerts", body, fmt.Sprint(i))
		}
		fs.SetCapacity(fs.Used()) // the log has something to say too
		for b.Publish(ctx, bourse.Message{RoutingKey: "alerts", Body: []byte(body)}) == nil {
			continue
		}
		fs.SetCapacity(0)
		for b.Publish(ctx, bourse.Message{RoutingKey: "alerts", Body: []byte(body)}) != nil {
			synctest.Wait() // the log looks for space after a refusal
		}
		require.NotEmpty(t, drain(t, b, "alerts"))
		require.NoError(t, b.Compact(ctx))
		start := time.Now()
		require.NoError(t, b.Close())
		require.LessOrEqual(t, time.Since(start), 2*time.Second, "of the bubble, for each of two loggers")
		close(release)
	})
}

// Records that a slow handler has missed are counted, and reported in the next record that it gets.
func TestLogRecordsDropped(t *testing.T) {
	l, release := new(logged), make(chan struct{})
	text := slog.NewTextHandler(l, nil)
	b := open(t, bourse.Options{Logger: slog.New(slowly{text, release})})
	const strays = 3000
	for i := range strays {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: fmt.Sprint("stray", i), Transient: true}))
	}
	dropped := inspect.Stats(t, b).LogDropped
	require.Greater(t, dropped, uint64(strays/2))
	close(release)
	lines := l.flushed(t, b)
	require.Len(t, lines, strays-int(dropped)+1)
	require.Equal(t, fmt.Sprintf(
		`level=WARN msg="log records are missing, since their handler is slower than they come" count=%d`, dropped),
		lines[len(lines)-1])
	require.Equal(t, dropped, inspect.Stats(t, b).LogDropped)
}

// slowly is a log handler that blocks until it is released.
type slowly struct {
	slog.Handler
	release chan struct{}
}

func (s slowly) Handle(ctx context.Context, r slog.Record) error {
	<-s.release
	return s.Handler.Handle(ctx, r)
}

// A panic in a log handler does not affect the broker. Records that were logged before Close have arrived when Close returns.
func TestLogHandlerPanics(t *testing.T) { synctest.Test(t, testLogHandlerPanics) }

func testLogHandlerPanics(t *testing.T) {
	l := new(logged)
	text := slog.NewTextHandler(l, nil)
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: slog.New(panicky{text})})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, cramped...))
	cramp(t, b)
	barrierless := func() bool { return inspect.Stats(t, b).LogDropped > 0 }
	testenv.Until(t, barrierless)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "mial", Transient: true}))
	require.NoError(t, b.Close())
	lines := l.since()
	require.Len(t, lines, 2)
	require.Contains(t, lines[0], `msg="the log handler panicked" err="no pipe"`)
	require.Contains(t, lines[1], "queue=mial")
}

// panicky is a log handler that panics at one message.
type panicky struct{ slog.Handler }

func (p panicky) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == noRoom {
		panic("no pipe")
	}
	return p.Handler.Handle(ctx, r)
}

// Goal: a dead-letter exchange that routes to no queue is logged when the queue is declared and when the first message dies, and not for
// each message. Method: the test checks the Logger's output after each step.

// logged collects the output of a broker's logger.
type logged struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *logged) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// flushed returns what b has logged since the last call, without the time.
func (l *logged) flushed(t *testing.T, b *bourse.Broker) []string {
	barrier(t, b, nil)
	require.NoError(t, b.Declare(ctx)) // a death is logged after the command that removes the message
	atRest(b)                          // the handler has had all
	return l.since()
}

func (l *logged) since() (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		lines = append(lines, rest)
	}
	l.text.Reset()
	return lines
}

func TestUnroutableDeadLettersAreLogged(t *testing.T) {
	synctest.Test(t, testUnroutableDeadLettersAreLogged)
}

func testUnroutableDeadLettersAreLogged(t *testing.T) {
	l := new(logged)
	q := bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "dead"}}
	round := bourse.Queue{Name: "round", DeadLetter: bourse.DeadLetter{Exchange: "loop"}, MaxRetries: bourse.NoRetry}
	b := open(t, bourse.Options{Logger: slog.New(slog.NewTextHandler(l, nil))}, q,
		round, bourse.Exchange{Name: "loop", Kind: bourse.Fanout}, bourse.Binding{Exchange: "loop", Queue: "round"},
		bourse.Queue{Name: "plain"})
	const declared = `level=WARN msg="a queue was declared whose dead-letter exchange does not exist" queue=q exchange=dead`
	require.Equal(t, []string{declared}, l.flushed(t, b))
	require.NoError(t, b.Declare(ctx, q))
	require.Empty(t, l.flushed(t, b), "it was there")

	warnings := func() []string { // but for the line that each death has
		return slices.DeleteFunc(l.flushed(t, b), func(line string) bool { return strings.Contains(line, " attempt=") })
	}
	die := func(queue string, settle func(*bourse.Delivery) error) {
		send(t, b, queue, "a", "b", "c")
		for range 3 {
			d, err := b.Get(ctx, queue)
			require.NoError(t, err)
			require.NoError(t, settle(d))
		}
		barrier(t, b, nil)
	}
	parkedSoFar := func(n uint64) { // the last may have left its queue and not be counted yet
		testenv.Until(t, func() bool { return inspect.Stats(t, b).Parked >= n })
		require.Equal(t, n, inspect.Stats(t, b).Parked)
	}
	reject := func(d *bourse.Delivery) error { return d.Reject("no") }
	const parked = `level=WARN msg="dead letters are parked, since their dead-letter exchange does not route them to a queue" `
	die("q", reject)
	require.Equal(t, []string{parked + "queue=q exchange=dead reason=unroutable"}, warnings())
	parkedSoFar(3)
	die("round", (*bourse.Delivery).Nack)
	require.Equal(t, []string{parked + "queue=round exchange=loop reason=cycle"}, warnings())
	parkedSoFar(6)

	// An exchange without bindings routes nothing either, which has been logged already. A queue without a dead-letter exchange parks on
	// purpose.
	require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "dead", Kind: bourse.Fanout}))
	die("q", reject)
	die("plain", reject)
	parkedSoFar(9)
	require.EqualValues(t, 12, stats(t, b, bourse.ParkingQueue).Ready)

	require.NoError(t, b.Declare(ctx, bourse.Binding{Exchange: "dead", Queue: "plain"}))
	die("q", reject)
	parkedSoFar(9)
	require.Empty(t, warnings())

	// The dead-letter queue does not exist, or is the queue in which the messages die.
	direct := bourse.Queue{Name: "direct", DeadLetter: bourse.DeadLetter{RoutingKey: "graev"}}
	require.NoError(t, b.Declare(ctx, direct, bourse.Queue{Name: "grave"},
		bourse.Queue{Name: "right", DeadLetter: bourse.DeadLetter{RoutingKey: "grave"}}))
	const noQueue = `level=WARN msg="a queue was declared whose dead-letter queue does not exist" queue=`
	require.Equal(t, []string{noQueue + "direct key=graev"}, warnings())
	die("direct", reject)
	const parkedBy = `level=WARN msg="dead letters are parked, since their dead-letter queue does not exist or forms a cycle" queue=`
	require.Equal(t, []string{parkedBy + "direct key=graev reason=unroutable"}, warnings())
	die("right", reject)
	parkedSoFar(12)
	require.Equal(t, 3, stats(t, b, "grave").Ready)
	right := bourse.Queue{Name: "right", DeadLetter: bourse.DeadLetter{RoutingKey: "right"}, MaxRetries: bourse.NoRetry}
	require.NoError(t, b.Update(ctx, right))
	require.Empty(t, warnings())
	die("right", (*bourse.Delivery).Nack)
	require.Equal(t, []string{parkedBy + "right key=right reason=cycle"}, warnings())
	right.DeadLetter.RoutingKey = "evarg"
	require.NoError(t, b.Update(ctx, right))
	require.Equal(t, []string{noQueue + "right key=evarg"}, warnings())
	parkedSoFar(15)

	// From a separate log the dead letter arrives as a copy, and is counted too.
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "t", Transient: true, DeadLetter: bourse.DeadLetter{Exchange: "none"}}))
	die("t", reject)
	require.Len(t, warnings(), 2)
	parkedSoFar(18)
}

// As in AMQP, a message for a queue that does not exist is confirmed unless it is mandatory. It is logged, since the name may be a typo.
func TestMemoryAlarmIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logged
		b := brokertest.Open(t, bourse.Options{MemoryLimit: leastMemory, Logger: slog.New(slog.NewTextHandler(&log, nil))},
			bourse.Queue{Name: "small", Transient: true}, bourse.Queue{Name: "first", Transient: true},
			bourse.Queue{Name: "second"})
		fill := func(queue string) {
			for {
				confirm, err := b.TryPublish(ctx, bourse.Message{RoutingKey: queue, Body: quarterBody, Transient: true})
				if err != nil {
					require.ErrorIs(t, err, bourse.ErrMemoryFull)
					return
				}
				require.NoError(t, confirm.Wait(ctx))
			}
		}
		purge := func(queue string) {
			_, err := b.Purge(ctx, queue)
			require.NoError(t, err)
		}
		after := func(d time.Duration) string {
			time.Sleep(d)
			synctest.Wait()
			return strings.Join(log.since(), "\n")
		}
		require.NoError(t, b.Pause(ctx, "small")) // or the log would say that it has no worker
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "small", Body: quarterBody}))
		require.Empty(t, after(time.Second))
		fill("first")
		require.Regexp(t, `^.*publishers are blocked" queue=first queue_bytes=\d{7} .*$`, after(time.Second))

		purge("first")
		fill("second")
		require.Empty(t, after(time.Second), "one record a minute")
		require.Regexp(t, `^.*publishers are blocked" queue=second .*$`, after(time.Minute))

		purge("second")
		fill("first")
		purge("first")
		require.Empty(t, after(time.Hour), "an alarm that has ended meanwhile")
	})
}

func TestUnroutableIsLogged(t *testing.T) {
	l := new(logged)
	b := open(t, bourse.Options{Logger: slog.New(slog.NewTextHandler(l, nil))}, bourse.Exchange{Name: "e"})
	const stray = `level=WARN msg="a message is dropped, since there is no queue of that name" queue=`
	for range 2 {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "mial", Transient: true}))
		require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "mali", Transient: true}, {Exchange: "e"}}))
		require.ErrorIs(t, b.Publish(ctx, bourse.Message{RoutingKey: "mlai", Mandatory: true}), bourse.ErrUnroutable)
	}
	require.Equal(t, []string{stray + "mial", stray + "mali"}, l.flushed(t, b))
	require.EqualValues(t, 6, inspect.Stats(t, b).Unroutable)
}
