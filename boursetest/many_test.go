package boursetest_test

// Goal: RunAll gives a handler of Kind.HandleMany the calls that a Work would, without waiting, and always in the same order. Method: the
// handlers and the middleware write a trace without a lock.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
)

type letters = []bourse.Job[string]

var letter, single = bourse.Kind[string]{Name: "letter", Queue: "q"}, bourse.Kind[string]{Name: "single", Queue: "q"}

// putLetters enqueues a job for each letter. A digit is a job of the kind single.
func putLetters(t *testing.T, b *boursetest.Broker, all string) {
	for _, r := range all {
		kind := letter
		if r <= '9' {
			kind = single
		}
		_, err := kind.With(bourse.Message{ID: string(r)}).Enqueue(t.Context(), b, string(r))
		require.NoError(t, err)
	}
}

func word(jobs letters) (text string) {
	for _, j := range jobs {
		text += j.Args
	}
	return text
}

func TestRunAllFillsCalls(t *testing.T) {
	for concurrency, want := range map[int]string{
		0: "<a [a] a> <b [b] b> <1 1> <c [c] c> <d [d] d>",
		2: "<a <b [ab] a> b> <1 1> <c <d [cd] c> d>",
		9: "<a <b <1 1> <c [abc] a> b> c> <d [d] d>",
	} {
		b := boursetest.New(t, bourse.Queue{Name: "q"})
		start := b.Clock.Now()
		var trace []string
		around := func(next bourse.Handler) bourse.Handler {
			return func(ctx context.Context, d *bourse.Delivery) error {
				trace = append(trace, "<"+d.ID)
				defer func() { trace = append(trace, d.ID+">") }()
				return next(ctx, d)
			}
		}
		b.Handle("q", bourse.Mux(
			bourse.KindHandler{Kind: single.Name, Handler: acks},
			letter.HandleMany(bourse.Many{Size: 3, Wait: time.Hour}, func(_ context.Context, jobs letters) error {
				trace = append(trace, "["+word(jobs)+"]")
				return nil
			}),
		), bourse.WorkOptions{Concurrency: concurrency, Middleware: bourse.Chain(around)})
		putLetters(t, b, "ab1cd")
		require.Len(t, b.RunAll(), 5)
		require.Equal(t, want, strings.Join(trace, " "))
		require.Equal(t, start, b.Clock.Now())
		b.RequireEmpty()
	}
}

func TestEachJobOfACallHasItsRun(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q"})
	var calls []string
	b.Handle("q", letter.HandleMany(bourse.Many{Size: 4}, func(ctx context.Context, jobs letters) error {
		calls = append(calls, word(jobs))
		switch word(jobs) {
		case "abcd":
			jobs[0].Succeed()
			jobs[1].Fail(jobs[1].Release(time.Hour))
			b.Clock.Advance(time.Minute)
			return ctx.Err()
		case "cd":
			runtime.Goexit()
		}
		return nil
	}).Handler, bourse.WorkOptions{Concurrency: 4, Timeout: time.Minute})
	putLetters(t, b, "abcd")
	var outcomes []string
	for _, r := range b.RunAll() {
		_, outcome, _ := strings.Cut(r.String(), "attempt ")
		outcomes = append(outcomes, r.ID+outcome)
	}
	const late, exit = "1: context deadline exceeded", "2: the handler called runtime.Goexit"
	require.Equal(t, []string{"a1: done", "b" + late, "c" + late, "d" + late, "c" + exit, "d" + exit, "c3: done", "d3: done", "b1: done"},
		outcomes)
	require.Equal(t, []string{"abcd", "cd", "c", "d", "b"}, calls)
}

func TestSlowHandlerFailsNoWaitingJob(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, AckDeadline: time.Minute})
	var calls []string
	b.Handle("q", bourse.Mux(
		single.Handle(func(_ context.Context, _ string, d *bourse.Delivery) error {
			defer b.Clock.Advance(time.Hour)
			return d.Ack()
		}),
		letter.HandleMany(bourse.Many{Size: 3}, func(_ context.Context, jobs letters) error {
			calls = append(calls, word(jobs))
			return nil
		}),
	), bourse.WorkOptions{Concurrency: 3})
	putLetters(t, b, "a1b")
	b.RunAll()
	require.Equal(t, []string{"ab"}, calls)
	b.RequireEmpty()
}

func TestCallsDoNotHang(t *testing.T) {
	twice := func(next bourse.Handler) bourse.Handler {
		return func(ctx context.Context, d *bourse.Delivery) error {
			ctx, cancel := context.WithTimeout(ctx, time.Hour) // by the real clock
			defer cancel()
			return errors.Join(next(ctx, d), next(ctx, d))
		}
	}
	for i, q := range []bourse.Queue{{}, {Shards: 2}, {Concurrency: 2}, {SingleActiveConsumer: true}} {
		q.Name = "q"
		b := boursetest.New(t, q)
		var sizes []int
		b.Handle("q", letter.HandleMany(bourse.Many{Size: 9}, func(_ context.Context, jobs letters) error {
			sizes = append(sizes, len(jobs))
			return nil
		}).Handler, bourse.WorkOptions{Concurrency: 9, Middleware: bourse.Chain(twice)})
		putLetters(t, b, "abcd")
		require.Len(t, b.RunAll(), 4)
		require.Equal(t, []int{4, 4, 2, 1}[i], slices.Max(sizes), fmt.Sprint(q))
		b.RequireEmpty()
	}
}
