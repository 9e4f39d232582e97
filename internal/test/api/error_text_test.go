package api_test

// Goal: the text of every error names this package exactly once. Method: every exported call that returns an error is made to fail: on a
// closed object, with an ended context, and with unknown names. Methods are found by reflection, so new ones are covered too.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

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
	inbox, err := b.InboxContext(ctx, "q")
	require.NoError(t, err)
	d := next(t, s)

	other, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(t, err)
	require.NoError(t, other.Close())
	for _, ctx := range []context.Context{ctx, ended} {
		require.Greater(t, failing(t, ctx, other), 20)
		require.Positive(t, failing(t, ctx, other.PublishAsync(ctx, bourse.Message{})))
		require.Positive(t, failing(t, ctx, new(bourse.Delivery)))
		require.Positive(t, failing(t, ctx, inbox))
	}
	prefixed(t, "a batch", b.PublishBatch(ctx, []bourse.Message{{Exchange: "none"}, {RoutingKey: "q"}}))
	prefixed(t, "a transaction", b.PublishAtomic(ctx, []bourse.Message{{Exchange: "none"}, {RoutingKey: "q"}}))
	prefixed(t, "ack and publish", d.AckAndPublish(ctx, bourse.Message{Exchange: "none"}))
	prefixed(t, "work", b.Work(ctx, "none", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{}))
	l := bourse.Locator{Queue: "q", Seq: 2}
	prefixed(t, "edit", b.Edit(ctx, l, func(*bourse.Message) error { return errors.New("no") }))
	require.NoError(t, s.Close())
	require.Positive(t, failing(t, ctx, s))
	require.Positive(t, failing(t, ctx, d))

	// Check Work, and the errors of its handler's context.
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
	_, err = bourse.NewBroker(ctx, bourse.Options{Dir: "error_text_test.go"})
	prefixed(t, "NewBroker in a file", err)
	_, err = bourse.NewBroker(ctx, bourse.Options{InMemory: true, MemoryLimit: 1})
	prefixed(t, "NewBroker", err)
	prefixed(t, "Restore", bourse.Restore(dir, strings.NewReader("")))
}

// Sentinels and error types name the package too, since a program may print them by themselves.
func TestPartsOfErrorsNameThePackage(t *testing.T) {
	var variables [][]string
	for _, file := range []string{"internal/backend/errors.go", "engine/errors.go"} {
		text, err := os.ReadFile(repositoryRoot + "/" + file)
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
