package api_test

// Goal: whatever user code does when the broker calls it, the program continues, the job fails, and the log says which job and where.
// Method: errors, codecs, filters and contexts that panic in each of their methods, or end their goroutine.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// failure reproduces a common mistake: a handler returns a nil *failure, which is a non-nil error.
type failure struct{ code int }

func (f *failure) Error() string { return fmt.Sprint("code ", f.code) }

// hostile is an error with a method that misbehaves.
type hostile struct {
	method string
	do     func()
}

func (h hostile) at(method string) {
	if h.method == method {
		h.do()
	}
}

func (h hostile) Error() string { h.at("Error"); return "hostile" }

func (h hostile) String() string { h.at("String"); return "hostile" }

func (h hostile) Unwrap() error { h.at("Unwrap"); return nil }

func (h hostile) As(any) bool { h.at("As"); return false }

func (h hostile) Is(error) bool { h.at("Is"); return false }

func (h hostile) LogValue() slog.Value {
	h.at("LogValue")
	return slog.StringValue("hostile")
}

// hostileCodec panics when it decodes.
type hostileCodec struct{ bourse.Codec[int] }

func (hostileCodec) Decode([]byte) (int, error) { panic("codec") }

// logbook is a log that a test reads.
type logbook struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (l *logbook) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.Write(p)
}

// lines returns the lines that contain all the words. Call it after the broker is closed.
func (l *logbook) lines(words ...string) (found []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
next:
	for line := range strings.Lines(l.all.String()) {
		for _, word := range words {
			if !strings.Contains(line, word) {
				continue next
			}
		}
		found = append(found, line)
	}
	return found
}

func (l *logbook) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func TestErrorsOfHandlersThatPanic(t *testing.T) {
	boom := func() { panic("boom") }
	nobody := func() { var nobody *failure; _ = nobody.Error() }
	goexit := runtime.Goexit
	fails := func(err error) bourse.Handler {
		return func(context.Context, *bourse.Delivery) error { return err }
	}
	for name, c := range map[string]struct {
		h        bourse.Handler
		rejected bool
		note     string
		quiet    bool // nothing panics
	}{
		"a nil pointer":  {h: fails((*failure)(nil)), note: "in the error that the handler returned: a nil *api_test.failure"},
		"Error":          {h: fails(hostile{"Error", boom}), note: "boom, in the error that the handler returned: a api_test.hostile"},
		"Error, wrapped": {h: fails(fmt.Errorf("job: %w", hostile{"Unwrap", boom})), note: "panic: boom"},
		"Unwrap":         {h: fails(hostile{"Unwrap", boom}), note: "panic: boom"},
		"As":             {h: fails(hostile{"As", boom}), note: "panic: boom"},
		"As of nobody":   {h: fails(hostile{"As", nobody}), note: "panic: runtime error"},
		"LogValue":       {h: fails(hostile{"LogValue", boom}), note: "hostile", quiet: true},
		"Is":             {h: fails(hostile{"Is", boom}), note: "hostile", quiet: true},
		"Goexit":         {h: fails(hostile{"Error", goexit}), note: "the handler called runtime.Goexit", quiet: true},
		"Reject":         {h: fails(bourse.Reject((*failure)(nil))), rejected: true, note: "a pool.Rejection"},
		"a panic that panics": {h: func(context.Context, *bourse.Delivery) error {
			var p hostile
			p = hostile{"Error", func() { panic(p) }}
			panic(p)
		}, note: "panic: a api_test.hostile"},
		"a panic that ends the goroutine": {h: func(context.Context, *bourse.Delivery) error {
			panic(hostile{"Error", goexit})
		}, note: "the handler called runtime.Goexit", quiet: true},
		"a codec": {h: bourse.Handle(hostileCodec{}, func(context.Context, int, *bourse.Delivery) error {
			return nil
		}), note: "panic: codec"},
	} {
		t.Run(name, func(t *testing.T) {
			var log logbook
			b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: log.logger()})
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", MaxRetries: 2}))
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "job-7"}))
			work(t, b, "q", bourse.WorkOptions{Concurrency: 2}, c.h)
			d, err := b.Get(ctx, bourse.ParkingQueue)
			require.NoError(t, err)
			require.Contains(t, d.Deaths[0].Note, c.note)
			reason, times := bourse.ReasonDeliveryLimit, 3
			if c.rejected {
				reason = bourse.ReasonRejected
				times = 1
			}
			require.Equal(t, reason, d.Deaths[0].Reason)
			require.NoError(t, b.Close())
			if !c.quiet {
				require.Len(t, log.lines("level=ERROR", "a handler panicked", "queue=q", "id=job-7", "handler.go"), times)
			}
			require.Len(t, log.lines("level=DEBUG", "a handler failed", "queue=q", "id=job-7", fmt.Sprint("attempt=", times)), 1)
		})
	}
}

// hostileContext is a context of a user's own type, whose methods panic once it has ended.
type hostileContext struct {
	context.Context
	over chan struct{}
}

func (c hostileContext) ended() {
	select {
	case <-c.over:
		panic("context")
	default:
	}
}

func (c hostileContext) Done() <-chan struct{} { return c.over }

func (c hostileContext) Err() error { c.ended(); return nil }

func (c hostileContext) Value(key any) any { c.ended(); return c.Context.Value(key) }

// Package context calls the methods of such a context on a goroutine of its own, where a panic would end the program.
func TestWorkWithAContextThatPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logbook
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: log.logger()})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		hostile := hostileContext{ctx, make(chan struct{})}
		worked, handled := make(chan error, 1), make(chan struct{}, 1)
		go func() {
			worked <- b.Work(hostile, "q", func(ctx context.Context, _ *bourse.Delivery) error {
				handled <- struct{}{}
				<-time.After(time.Second)
				return context.Cause(ctx)
			}, bourse.WorkOptions{Concurrency: 2})
		}()
		send(t, b, "q", "a")
		<-handled
		close(hostile.over)
		require.NoError(t, <-worked)
		require.EqualValues(t, 1, stats(t, b, "q").Acked)
		require.NoError(t, b.Close())
		require.NotEmpty(t, log.lines("Err of a context panicked", "user_code_panics_test.go"))
	})
}

// If a filter panics, only the message that it was called for stays behind.
func TestFiltersThatPanic(t *testing.T) {
	var log logbook
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: log.logger()})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	for _, id := range []string{"1", "2", "3"} {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id}))
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Reject("no"))
	}
	barrier(t, b, nil)
	done, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{Filter: func(m *bourse.Browsed) bool {
		if m.ID == "2" {
			panic(errors.New("filter"))
		}
		return true
	}})
	require.NoError(t, err)
	require.Equal(t, []int{2, 1}, []int{done.Moved, done.Failed})
	require.Equal(t, "2", done.Failures[0].ID)
	require.EqualError(t, done.Failures[0].Err, "bourse: ReplayOptions.Filter panicked: filter")

	m, err := inspect.Find(ctx, b, "q", "3")
	require.NoError(t, err)
	err = b.Edit(ctx, m.Locator, func(m *bourse.Message) error {
		m.Body = []byte("changed")
		panic("change")
	})
	require.ErrorContains(t, err, "panicked: change")
	m, err = inspect.Find(ctx, b, "q", "3")
	require.NoError(t, err)
	require.Empty(t, m.Body)
	require.NoError(t, b.Close())
	require.Len(t, log.lines("level=ERROR", "ReplayOptions.Filter panicked", "id=2", "user_code_panics_test.go"), 1)
	require.Len(t, log.lines("level=ERROR", "the change of an Edit panicked", "id=3", "user_code_panics_test.go"), 1)
}

// hook is a context that ends when Done is called. Done first calls done, and Err first calls err.
type hook struct {
	context.Context
	done, err func()
}

func (c hook) Done() <-chan struct{} { c.done(); return brokertest.Ended }

func (c hook) Err() error { c.err(); return c.Context.Err() }

// A call whose context panics while it waits leaves nothing behind: no consumer, no unacked delivery and no blocked publish.
func TestContextsThatPanicInACall(t *testing.T) {
	for name, call := range map[string]func(ctx context.Context, b *bourse.Broker) error{
		"Subscribe": func(ctx context.Context, b *bourse.Broker) error {
			s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			if err == nil {
				err = s.Close()
			}
			return err
		},
		"Get": func(ctx context.Context, b *bourse.Broker) error {
			d, err := b.Get(ctx, "q")
			if err == nil {
				err = d.Release(0)
			}
			return err
		},
		"Publish": func(ctx context.Context, b *bourse.Broker) error {
			return b.Publish(ctx, bourse.Message{RoutingKey: "other"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := newHeldFS()
			b := open(t, bourse.Options{Engine: onFS(t, fs), MaxPending: 1}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"})
			_, err := b.Get(ctx, "q") // the consumer behind Get is there from now on
			require.ErrorIs(t, err, bourse.ErrEmpty)
			consumers := stats(t, b, "q").Consumers
			send(t, b, "q", "a")
			fs.hold(true)
			before := b.PublishAsync(ctx, bourse.Message{RoutingKey: "other"}) // the call waits behind it
			hostile := hook{ctx, func() { fs.hold(false); panic("context") }, func() {}}
			func() {
				defer func() { _ = recover() }()
				assert.NoError(t, call(hostile, b))
			}()
			fs.hold(false)
			require.NoError(t, before.Wait(ctx))
			send(t, b, "q", "b", "c")
			barrier(t, b, nil)
			q := stats(t, b, "q")
			require.Equal(t, []int{consumers, 3, 0}, []int{q.Consumers, q.Ready, q.Unacked})
		})
	}
}

// A context may call the broker, even while a Backup that waits for its snapshot gives up.
func TestBackupAsksItsContextUnderNoLock(t *testing.T) {
	fs := newHeldFS()
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q"})
	fs.hold(true)
	before := b.PublishAsync(ctx, bourse.Message{RoutingKey: "q"})
	over, cancel := context.WithCancel(ctx)
	cancel()
	asks := hook{over, func() {}, func() {
		fs.hold(false)
		send(t, b, "q", "a", "b")
	}}
	require.ErrorIs(t, b.Backup(asks, io.Discard), context.Canceled)
	require.NoError(t, before.Wait(ctx))
	require.Equal(t, 0, stats(t, b, "q").Unacked)
}

// A transaction whose context panics while it is blocked releases its slots.
func TestAtomicWithAContextThatPanics(t *testing.T) {
	fs := newHeldFS()
	b := open(t, bourse.Options{Engine: onFS(t, fs), MaxPending: 1}, bourse.Queue{Name: "q"})
	fs.hold(true)
	before := b.PublishAsync(ctx, bourse.Message{RoutingKey: "q"}) // the transaction waits behind it
	hostile := hook{ctx, func() { fs.hold(false); panic("context") }, func() {}}
	func() {
		defer func() { _ = recover() }()
		_ = b.PublishAtomic(hostile, []bourse.Message{{RoutingKey: "q"}})
	}()
	fs.hold(false)
	require.NoError(t, before.Wait(ctx))
	bounded, cancel := testenv.Context(ctx)
	defer cancel()
	require.NoError(t, b.Publish(bounded, bourse.Message{RoutingKey: "q"}), "the next publish comes in")
}
