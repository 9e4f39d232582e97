package bourse_test

// Goal: whatever code of the user does where the broker calls it, the program goes on, the job has failed, and the log tells which one
// and where. Method: errors, codecs, filters and contexts that panic in each method that they have, or end their goroutine.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/brokertest"
	"github.com/boursemq/bourse/internal/patience"
)

// failure is what every Go programmer writes once: a handler returns a nil one as an error, which is not nil.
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

// lines are those that have all of the words. Read them when the broker has been closed.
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
		"a nil pointer":  {h: fails((*failure)(nil)), note: "in the error that the handler returned: a nil *bourse_test.failure"},
		"Error":          {h: fails(hostile{"Error", boom}), note: "boom, in the error that the handler returned: a bourse_test.hostile"},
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
		}, note: "panic: a bourse_test.hostile"},
		"a panic that ends the goroutine": {h: func(context.Context, *bourse.Delivery) error {
			panic(hostile{"Error", goexit})
		}, note: "the handler called runtime.Goexit", quiet: true},
		"a codec": {h: bourse.Handle(hostileCodec{}, func(context.Context, int, *bourse.Delivery) error {
			return nil
		}), note: "panic: codec"},
	} {
		t.Run(name, func(t *testing.T) {
			var log logbook
			b, err := bourse.NewBroker(ctx, bourse.Options{Logger: log.logger()})
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", MaxRetries: 2}))
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "job-7"}))
			work(t, b, "q", bourse.WorkOptions{Concurrency: 2}, c.h)
			d, err := b.Get(ctx, bourse.ParkingQueue)
			require.NoError(t, err)
			require.Contains(t, d.Deaths[0].Note, c.note)
			reason, times := bourse.ReasonDeliveryLimit, 3
			if c.rejected {
				reason, times = bourse.ReasonRejected, 1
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

// hostileContext is one of the user's own type, whose methods panic once it has ended.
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
		b, err := bourse.NewBroker(ctx, bourse.Options{Logger: log.logger()})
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
		require.NotEmpty(t, log.lines("Err of a context panicked", "errors_test.go"))
	})
}

// A filter that panics keeps back the message that it was asked about, and no other.
func TestFiltersThatPanic(t *testing.T) {
	var log logbook
	b, err := bourse.NewBroker(ctx, bourse.Options{Logger: log.logger()})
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

	m, err := b.Find(ctx, "q", "3")
	require.NoError(t, err)
	err = b.Edit(ctx, m.Locator, func(m *bourse.Message) error {
		m.Body = []byte("changed")
		panic("change")
	})
	require.ErrorContains(t, err, "panicked: change")
	m, err = b.Find(ctx, "q", "3")
	require.NoError(t, err)
	require.Empty(t, m.Body)
	require.NoError(t, b.Close())
	require.Len(t, log.lines("level=ERROR", "ReplayOptions.Filter panicked", "id=2", "errors_test.go"), 1)
	require.Len(t, log.lines("level=ERROR", "the change of an Edit panicked", "id=3", "errors_test.go"), 1)
}

// hook is a context that ends when Done is asked for, which calls done first, as Err calls err.
type hook struct {
	context.Context
	done, err func()
}

func (c hook) Done() <-chan struct{} { c.done(); return brokertest.Ended }

func (c hook) Err() error { c.err(); return c.Context.Err() }

// A call whose context panics while it waits leaves nothing behind: no consumer, no loan, no place in the line of publishers.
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

// A context may ask the broker whatever it likes, also when a Backup gives up that waits for its moment.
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

// A transaction whose context panics while it waits for others leaves no place taken.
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
	bounded, cancel := patience.Context(ctx)
	defer cancel()
	require.NoError(t, b.Publish(bounded, bourse.Message{RoutingKey: "q"}), "the next publish comes in")
}

// Goal: in the log of a program an error says that it is from this package, once. Method: every exported call that returns an error is
// made where it must fail: on what is closed, with a context that has ended, and with names of nothing. Methods are found by reflection,
// so that a new one is among them.

// prefixed checks the text of an error, which may have several lines, each an error of its own.
func prefixed(t *testing.T, call string, err error) {
	t.Helper()
	text := err.Error()
	require.True(t, strings.HasPrefix(text, "bourse: "), "%s: %q", call, text)
	for line := range strings.Lines(text) {
		require.NotContains(t, strings.TrimPrefix(line, "bourse: "), "bourse: ", call)
	}
}

// failing calls every method of v that can return an error, and checks those errors. It returns how many there were.
func failing(t *testing.T, ctx context.Context, v any) (errs int) {
	t.Helper()
	value, failure := reflect.ValueOf(v), reflect.TypeFor[error]()
	for i := range value.NumMethod() {
		method := value.Type().Method(i)
		if method.Name == "Unwrap" || method.Type.NumOut() == 0 {
			continue
		}
		args := make([]reflect.Value, 0, method.Type.NumIn())
		for j := 1; j < method.Type.NumIn(); j++ {
			in := method.Type.In(j)
			switch {
			case in == reflect.TypeFor[context.Context]():
				args = append(args, reflect.ValueOf(ctx))
			case in == reflect.TypeFor[io.Writer]():
				args = append(args, reflect.ValueOf(io.Discard))
			case in.Kind() == reflect.String:
				args = append(args, reflect.ValueOf("none"))
			case in == reflect.TypeFor[*bourse.Delivery]():
				args = append(args, reflect.ValueOf(new(bourse.Delivery)))
			case method.Type.IsVariadic() && j == method.Type.NumIn()-1:
				args = append(args, reflect.MakeSlice(in, 1, 1))
				if in.Elem() == reflect.TypeFor[bourse.Declaration]() {
					args[len(args)-1].Index(0).Set(reflect.ValueOf(bourse.Binding{}))
				}
			default:
				args = append(args, reflect.Zero(in))
			}
		}
		call := fmt.Sprintf("%T.%s", v, method.Name)
		last := method.Type.Out(method.Type.NumOut() - 1)
		var out []reflect.Value
		switch {
		case last == failure && method.Type.IsVariadic():
			out = value.Method(i).CallSlice(args)
		case last == failure:
			out = value.Method(i).Call(args)
		case last.Kind() == reflect.Func && last.CanSeq2() && last.In(0).In(1) == failure:
			for _, err := range value.Method(i).Call(args)[0].Seq2() {
				out = []reflect.Value{err}
				break
			}
		}
		if len(out) == 0 {
			continue
		}
		if err, failed := out[len(out)-1].Interface().(error); failed {
			errs++
			prefixed(t, call, err)
		}
	}
	return errs
}

func TestErrorsNameThePackage(t *testing.T) {
	ended, cancel := context.WithCancel(ctx)
	cancel()
	queue := bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: 1}}
	b := open(t, bourse.Options{}, queue)
	send(t, b, "q", "a", "b")
	s := consume(t, b, "q", 1)
	inbox, err := b.Inbox("q")
	require.NoError(t, err)
	d := next(t, s)

	other, err := bourse.NewBroker(ctx, bourse.Options{})
	require.NoError(t, err)
	require.NoError(t, other.Close())
	for _, ctx := range []context.Context{ctx, ended} {
		require.Greater(t, failing(t, ctx, other), 20)
		require.Positive(t, failing(t, ctx, other.PublishAsync(ctx, bourse.Message{})))
		require.Positive(t, failing(t, ctx, new(bourse.Delivery)))
		require.Positive(t, failing(t, ctx, inbox))
	}
	prefixed(t, "a batch", b.PublishBatch(ctx, []bourse.Message{{Exchange: "none"}, {RoutingKey: "q"}}))
	prefixed(t, "a bundle", b.PublishAtomic(ctx, []bourse.Message{{Exchange: "none"}, {RoutingKey: "q"}}))
	prefixed(t, "ack and publish", d.AckAndPublish(ctx, bourse.Message{Exchange: "none"}))
	prefixed(t, "work", b.Work(ctx, "none", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{}))
	l := bourse.Locator{Queue: "q", Seq: 2}
	prefixed(t, "edit", b.Edit(ctx, l, func(*bourse.Message) error { return errors.New("no") }))
	require.NoError(t, s.Close())
	require.Positive(t, failing(t, ctx, s))
	require.Positive(t, failing(t, ctx, d))

	// Work, and what its handler can ask of its context.
	started, cause := make(chan struct{}, 2), make(chan error, 2) // for two messages
	worker, err := b.StartWork(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
		started <- struct{}{}
		<-ctx.Done()
		cause <- context.Cause(ctx)
		return nil
	}, bourse.WorkOptions{})
	require.NoError(t, err)
	prefixed(t, "wait for a worker", worker.Wait(ended))
	<-started
	require.NoError(t, b.Delete(ctx, queue))
	prefixed(t, "the cause", <-cause)
	<-worker.Done()
	require.Equal(t, 2, failing(t, ctx, worker))

	dir := t.TempDir()
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{})
	require.NoError(t, err)
	defer func() { require.NoError(t, e.Close()) }()
	_, err = bourse.NewLocalEngine(dir, bourse.LocalOptions{})
	prefixed(t, "NewLocalEngine", err)
	_, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	prefixed(t, "NewBroker", err)
	_, err = bourse.NewBroker(ended, bourse.Options{Dir: dir, DirWait: 1})
	prefixed(t, "NewBroker that waits", err)
	_, err = bourse.NewLocalEngine(dir, bourse.LocalOptions{DirWait: -1})
	prefixed(t, "NewLocalEngine", err)
	_, err = bourse.NewBroker(ctx, bourse.Options{Dir: "errors_test.go"})
	prefixed(t, "NewBroker in a file", err)
	_, err = bourse.NewBroker(ctx, bourse.Options{MemoryLimit: 1})
	prefixed(t, "NewBroker", err)
	prefixed(t, "Restore", bourse.Restore(dir, strings.NewReader("")))
}

// What errors.As finds and errors.Is compares is printed by itself too.
func TestPartsOfErrorsNameThePackage(t *testing.T) {
	var variables [][]string
	for _, file := range []string{"internal/backend/errors.go", "engine/errors.go"} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		variables = append(variables, regexp.MustCompile(`(?m)^\t(Err\w+) += errors\.New\("(.*?)"\)`).FindAllStringSubmatch(string(text),
			-1)...)
	}
	require.Greater(t, len(variables), 25)
	for _, v := range variables {
		prefixed(t, v[1], errors.New(v[2]))
	}
	full := &bourse.RejectedError{Refusals: []bourse.Refusal{
		{Queue: "a", Err: bourse.ErrQueueFull}, {Queue: "b", Err: bourse.ErrQueueFull},
	}}
	for _, err := range []error{
		&bourse.InvalidError{Field: "Queue.Name", Reason: "is empty"},
		&bourse.PreconditionError{Object: `queue "q"`},
		full,
		&bourse.AtomicError{Index: 1, Err: full},
		&bourse.BatchError{Errs: []error{nil, full, bourse.ErrUnknownOutcome}},
	} {
		prefixed(t, fmt.Sprintf("%T", err), err)
	}
}

// Goal and method as in refusal_test.go, for looking at messages and acting on them where they are.

// browseRefusals adds the rows, for a broker in which queue q, of ten levels, has two messages on loan and message 3 ready.
func browseRefusals(b *bourse.Broker, row func(name string, is error, call func() error, says ...string) *refusal) {
	invalid := bourse.ErrInvalid
	browse := func(name string, is error, queue string, opts bourse.BrowseOptions, says ...string) {
		row("browse "+name, is, func() error {
			for _, err := range b.Browse(ctx, queue, opts) {
				return err
			}
			return nil
		}, says...)
	}
	var third bourse.Locator
	for m, err := range b.Browse(ctx, "q", bourse.BrowseOptions{States: []bourse.State{bourse.StateReady}}) {
		if err == nil {
			third = m.Locator
		}
	}
	browse("no queue", bourse.ErrNotFound, "no", bourse.BrowseOptions{}, `"no"`)
	browse("a negative limit", invalid, "q", bourse.BrowseOptions{Limit: -1}, "BrowseOptions.Limit", "-1")
	for _, s := range []bourse.State{0, bourse.StateDying + 1} {
		browse("no state", invalid, "q", bourse.BrowseOptions{States: []bourse.State{bourse.StateReady, s}}, "BrowseOptions.States")
	}
	browse("behind a number", invalid, "q", bourse.BrowseOptions{After: bourse.Locator{Queue: "q", Seq: 1}}, "BrowseOptions.After")
	browse("behind a message of another queue", invalid, "empty", bourse.BrowseOptions{After: third}, "BrowseOptions.After", `"empty"`)
	row("browse with an ended context", context.Canceled, func() error {
		for _, err := range b.Browse(canceled(), "q", bourse.BrowseOptions{}) {
			return err
		}
		return nil
	})
	row("find nothing", bourse.ErrNotFound, func() error { _, err := b.Find(ctx, "q", "nobody"); return err }, `"nobody"`, `"q"`)
	row("find in no queue", bourse.ErrNotFound, func() error { _, err := b.Find(ctx, "no", "id"); return err })

	ops := map[string]func(ctx context.Context, l bourse.Locator) error{
		"cancel":       b.Cancel,
		"promote":      b.Promote,
		"set priority": func(ctx context.Context, l bourse.Locator) error { return b.SetPriority(ctx, l, 1) },
		"edit": func(ctx context.Context, l bourse.Locator) error {
			return b.Edit(ctx, l, func(*bourse.Message) error { return nil })
		},
	}
	for name, op := range ops {
		at := func(queue string, seq uint64) func() error {
			return func() error { return op(ctx, bourse.Locator{Queue: queue, Seq: seq}) }
		}
		row(name+" in no queue", bourse.ErrNotFound, at("no", 3), `"no"`, "message 3")
		for _, seq := range []uint64{0, 4, 1 << 63} {
			row(name+" of no message", bourse.ErrNotFound, at("q", seq), `"q"`).log = 1
		}
		if name != "cancel" {
			row(name+" of one on loan", bourse.ErrNotWaiting, at("q", 1), `"q"`, "message 1").log = 1
		}
		row(name+" with an ended context", context.Canceled, func() error { return op(canceled(), third) }).log = 0
	}
	refuse := errors.New("I will not")
	for _, c := range []struct {
		name, says string
		is         error
		change     func(m *bourse.Message) error
	}{
		{"that is refused", "I will not", refuse, func(*bourse.Message) error { return refuse }},
		{"of the id", "Message.ID", invalid, func(m *bourse.Message) error { m.ID = "x"; return nil }},
		{"of the key", "Message.RoutingKey", invalid, func(m *bourse.Message) error { m.RoutingKey = "x"; return nil }},
		{"of the priority", "Message.Priority", invalid, func(m *bourse.Message) error { m.Priority++; return nil }},
		{"of the TTL", "Message.TTL", invalid, func(m *bourse.Message) error { m.TTL++; return nil }},
		{"to a large body", "Message.Body", invalid, func(m *bourse.Message) error { m.Body = make([]byte, 1001); return nil }},
		{"to bad headers", "Message.Headers", invalid, func(m *bourse.Message) error { m.Headers = headers(65); return nil }},
	} {
		row("edit "+c.name, c.is, func() error { return b.Edit(ctx, third, c.change) }, c.says)
	}

	replay := func(name string, is error, from string, opts bourse.ReplayOptions, says ...string) {
		row("replay "+name, is, func() error { _, err := b.Replay(ctx, from, opts); return err }, says...)
	}
	replay("from no queue", bourse.ErrNotFound, "no", bourse.ReplayOptions{}, `"no"`)
	replay("at a negative rate", invalid, "q", bourse.ReplayOptions{Rate: -1}, "ReplayOptions.Rate", "-1")
	replay("up to a negative limit", invalid, "q", bourse.ReplayOptions{Limit: -1}, "ReplayOptions.Limit", "-1")
	row("replay with an ended context", context.Canceled, func() error {
		_, err := b.Replay(canceled(), "q", bourse.ReplayOptions{})
		return err
	})
}

func canceled() context.Context {
	ended, cancel := context.WithCancel(ctx)
	cancel()
	return ended
}

// Goal and method as in refusal_test.go, for the rate of a queue.

func rateRefusals(
	declare func(name string, is error, d bourse.Declaration, says ...string) *refusal,
	redeclare func(field string, change func(*bourse.Queue)),
) {
	refused := func(name string, r bourse.Rate, field string, says ...string) {
		declare("a rate, "+name, bourse.ErrInvalid, bourse.Queue{Name: "n", Rate: r}, append(says, "Queue.Rate."+field)...)
	}
	for _, n := range []int{-1, bourse.MaxRate + 1, math.MaxInt} {
		refused(fmt.Sprint("deliveries ", n), bourse.Rate{Deliveries: n}, "Deliveries", fmt.Sprint(n))
		refused(fmt.Sprint("burst ", n), bourse.Rate{Deliveries: 1, Burst: n}, "Burst", fmt.Sprint(n))
	}
	for _, d := range []time.Duration{-1, bourse.MaxDelay + 1, math.MaxInt64} {
		refused(fmt.Sprint("per ", d), bourse.Rate{Deliveries: 1, Per: d}, "Per", fmt.Sprint(d))
	}
	refused("per without deliveries", bourse.Rate{Per: time.Second}, "Per", "no Deliveries")
	refused("burst without deliveries", bourse.Rate{Burst: 1}, "Burst", "no Deliveries")
	refused("burst that takes too long", bourse.Rate{Deliveries: 1, Per: bourse.MaxDelay, Burst: 2}, "Burst", "87600h0m0s")
	refused("burst that takes a little too long", bourse.Rate{Deliveries: 3, Per: bourse.MaxDelay/100_000 + 1, Burst: 300_000}, "Burst")
	refused("burst beyond any number", bourse.Rate{Deliveries: 1, Per: bourse.MaxDelay, Burst: bourse.MaxRate}, "Burst", "1000000000")

	redeclare("Rate.Deliveries", func(d *bourse.Queue) { d.Rate.Deliveries = 2 })
	redeclare("Rate.Per", func(d *bourse.Queue) { d.Rate = bourse.Rate{Deliveries: 2, Per: 5} })
	redeclare("Rate.Burst", func(d *bourse.Queue) { d.Rate = bourse.Rate{Deliveries: 2, Burst: 5} })
}
