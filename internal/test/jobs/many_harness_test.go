package jobs

// The tests in many_* drive Kind.HandleMany through the public API, in synctest bubbles.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

type (
	job         = bourse.Job[int]
	manyHandler = func(ctx context.Context, jobs []job) error
)

var (
	ctx     = context.Background()
	number  = bourse.Kind[int]{Name: "number", Queue: "q"}
	errDown = errors.New("down")
	elapse  = brokertest.Elapse
	takes   = brokertest.Takes

	// noRetry stops each job at its first outcome.
	noRetry = bourse.Queue{MaxRetries: bourse.NoRetry}
)

// rig is a broker with the queue q, and a record of its calls and its log.
type rig struct {
	*testing.T
	b     *bourse.Broker
	start time.Time

	mu    sync.Mutex
	calls []call
	log   strings.Builder
}

type call struct {
	args     []int
	failures int
	at       time.Duration
}

func withRig(t *testing.T, q bourse.Queue, f func(r *rig)) {
	defer invariant.WatchLocks()()
	r := new(rig)
	q.Name = "q"
	q.Status.Window = 30 * 24 * time.Hour
	logger := slog.New(slog.NewTextHandler(r, &slog.HandlerOptions{Level: slog.LevelWarn}))
	brokertest.Bubble(t, bourse.Options{Logger: logger}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		r.T = t
		r.b = b
		r.start = time.Now()
		f(r)
	})
}

func (r *rig) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(p)
}

// logged counts a text in the log.
func (r *rig) logged(text string) int {
	elapse(0)
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Count(r.log.String(), text)
}

// recorded returns h, which may be nil, with a record of its calls.
func (r *rig) recorded(h manyHandler) manyHandler {
	return func(ctx context.Context, jobs []job) error {
		r.mu.Lock()
		r.calls = append(r.calls, call{argsOf(jobs), jobs[0].Failures, time.Since(r.start)})
		r.mu.Unlock()
		if h == nil {
			return nil
		}
		return h(ctx, jobs)
	}
}

func argsOf(jobs []job) (args []int) {
	for _, j := range jobs {
		args = append(args, j.Args)
	}
	return args
}

// work starts a Work on q, and returns a function that stops it.
func (r *rig) work(many bourse.Many, opts bourse.WorkOptions, h manyHandler) (stop func()) {
	return r.workWith(bourse.Mux(number.HandleMany(many, r.recorded(h))), opts)
}

func (r *rig) workWith(h bourse.Handler, opts bourse.WorkOptions) (stop func()) {
	working, cancel := context.WithCancel(context.WithValue(ctx, workKey{}, "work"))
	w, err := r.b.StartWork(working, "q", h, opts)
	require.NoError(r, err)
	elapse(0)
	return func() {
		cancel()
		require.NoError(r, w.Wait(ctx))
	}
}

type workKey struct{}

// put enqueues the numbers from first to last, which are also their IDs.
func (r *rig) put(first, last int, m bourse.Message) {
	require.NoError(r, r.b.PublishBatch(ctx, numbers(r.T, first, last, m)))
	elapse(0)
}

func numbers(t *testing.T, first, last int, m bourse.Message) (ms []bourse.Message) {
	kind := number.With(m)
	for n := first; n <= last; n++ {
		job, err := kind.Message(n)
		require.NoError(t, err)
		job.ID = fmt.Sprint(n)
		ms = append(ms, job)
	}
	return ms
}

var plain bourse.Message

// requireCalls compares the calls so far, such as "[1 2] at 1s", in any order.
func (r *rig) requireCalls(want ...string) {
	r.Helper()
	elapse(0)
	var got []string
	for _, c := range r.callsSoFar() {
		got = append(got, fmt.Sprint(c.args, " at ", c.at))
	}
	require.ElementsMatch(r, want, got)
}

// requireSizes compares the sizes of the calls so far, such as "2 at 1s", in any order.
func (r *rig) requireSizes(want ...string) {
	r.Helper()
	elapse(0)
	var got []string
	for _, c := range r.callsSoFar() {
		got = append(got, fmt.Sprint(len(c.args), " at ", c.at))
	}
	require.ElementsMatch(r, want, got)
}

func (r *rig) callsSoFar() []call {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.calls)
}

var placeOfPanic = regexp.MustCompile(`jobs\S+ at \w+_test.go:\d+`)

// requireStates compares the states and notes of the jobs from 1 on.
func (r *rig) requireStates(want ...string) {
	r.Helper()
	elapse(0)
	var got []string
	for i := range want {
		s, err := r.b.Status(ctx, "q", fmt.Sprint(i+1))
		require.NoError(r, err)
		note := placeOfPanic.ReplaceAllString(cmp.Or(s.Note, s.LastError), "here")
		got = append(got, strings.TrimSpace(fmt.Sprint(s.State, " ", note)))
	}
	require.Equal(r, want, got)
}

func (r *rig) stats() bourse.QueueStats {
	elapse(0)
	return brokertest.Stats(r, r.b, "q")
}

func handlers(n int) bourse.WorkOptions { return bourse.WorkOptions{Concurrency: n} }

func untilEnd(ctx context.Context, _ []job) error {
	<-ctx.Done()
	return ctx.Err()
}
