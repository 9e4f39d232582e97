package api_test

// Goal: a handler that hangs, fails or panics harms no other job, and is seen.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// poolLog collects a broker's log.
type poolLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *poolLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(p))
	return len(p), nil
}

func (l *poolLog) options() bourse.Options {
	return bourse.Options{Logger: slog.New(slog.NewTextHandler(l, nil))}
}

// with returns the records that contain text. It must be called in a bubble.
func (l *poolLog) with(text string) (found []string) {
	elapse(0)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.lines {
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// problems returns the problems of the kind mail that have a reason. Those of a whole queue come from its statistics.
func problems(t *testing.T, b *bourse.Broker, reason string) (found []bourse.JobProblem) {
	for _, p := range inspect.Stats(t, b).JobProblems {
		if p.Reason == reason && p.Kind == mail.Name {
			found = append(found, p)
		}
	}
	return found
}

var (
	onlyQ = map[string]int{"q": 1}
	mail  = bourse.Kind[string]{Name: "mail", Queue: "q"}
)

// enqueue adds a job of the kind mail, whose ID is also its argument.
func enqueue(t *testing.T, b *bourse.Broker, id string) {
	_, err := mail.With(bourse.Message{ID: id}).Enqueue(ctx, b, id)
	require.NoError(t, err)
}

func mailHandler(h func(ctx context.Context, id string) error) bourse.Handler {
	return bourse.Mux(mail.Handle(func(ctx context.Context, id string, _ *bourse.Delivery) error { return h(ctx, id) }))
}

func hangUntil(released <-chan struct{}) { <-released }

func TestPoolNeverStartsAJobThatItStillRuns(t *testing.T) {
	for name, c := range map[string]struct {
		shards int
		opts   bourse.WorkOptions
		many   bool
	}{
		"default":      {},
		"prefetch":     {opts: bourse.WorkOptions{Prefetch: 2}},
		"AutoPrefetch": {opts: bourse.WorkOptions{AutoPrefetch: true}},
		"AutoExtend":   {opts: bourse.WorkOptions{AutoExtend: true, Timeout: time.Minute}},
		"shards":       {shards: 2},
		"HandleMany":   {many: true},
	} {
		t.Run(name, func(t *testing.T) {
			var log poolLog
			q := bourse.Queue{Name: "q", AckDeadline: time.Minute, Shards: c.shards}
			bubble(t, log.options(), []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
				released := make(chan struct{})
				release := sync.OnceFunc(func() { close(released) })
				defer release()
				var hangs, healthy atomic.Int32
				run := func(_ context.Context, id string) error {
					if id == "hangs" {
						hangs.Add(1)
						hangUntil(released)
					} else {
						healthy.Add(1)
					}
					return nil
				}
				h := mailHandler(run)
				if c.many {
					h = bourse.Mux(mail.HandleMany(bourse.Many{Size: 1}, func(ctx context.Context, jobs []bourse.Job[string]) error {
						return run(ctx, jobs[0].Args)
					}))
				}
				c.opts.Concurrency = 2
				startQueues(t, b, onlyQ, h, c.opts)
				enqueue(t, b, "hangs")
				elapse(69 * time.Second)
				require.Empty(t, problems(t, b, "handler_stuck"), "it has time to return")
				elapse(7 * time.Second)
				require.Len(t, problems(t, b, "handler_stuck"), 1)

				for i := range 10 {
					elapse(time.Minute)
					enqueue(t, b, fmt.Sprint(i))
					elapse(time.Second)
					require.EqualValues(t, i+1, healthy.Load())
				}
				require.EqualValues(t, 1, hangs.Load())
				s := stats(t, b, "q")
				require.EqualValues(t, 1, s.Failed, "only the missed deadline")
				require.Less(t, s.Released, uint64(60), "it backs off")
				p := problems(t, b, "handler_stuck")[0]
				require.Equal(t, []any{"q", "mail", "hangs", 1}, []any{p.Queue, p.Kind, p.Job, p.Count})
				require.Regexp(t, `^api_test.hangUntil at pool_faults_test.go:\d+$`, p.Detail)
				warnings := log.with("a handler is stuck")
				require.Len(t, warnings, 1)
				require.Contains(t, warnings[0], "api_test.hangUntil")

				release()
				require.Len(t, log.with("a stuck handler has returned"), 1)
				require.Empty(t, problems(t, b, "handler_stuck"))
				elapse(30 * time.Second)
				require.EqualValues(t, 11, stats(t, b, "q").Acked)
			})
		})
	}
}

func TestRetryWaitsOnlyForTheHandlerOfItsOwnMessage(t *testing.T) {
	q := bourse.Queue{Name: "q", AckDeadline: time.Minute}
	bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		begin, starts := time.Now(), make(chan string, 10)
		startQueues(t, b, onlyQ, func(ctx context.Context, d *bourse.Delivery) error {
			starts <- fmt.Sprint(string(d.Body), " ", time.Since(begin))
			switch {
			case d.Failures > 0:
				return nil
			case string(d.Body) == "slow":
				<-ctx.Done()
				time.Sleep(300 * time.Millisecond)
			}
			return errors.New("again")
		}, bourse.WorkOptions{Concurrency: 2})
		for _, body := range []string{"slow", "namesake"} {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "same", Body: []byte(body)}))
			elapse(time.Second)
		}
		elapse(2 * time.Minute)
		for _, want := range []string{"slow 0s", "namesake 1s", "namesake 1s", "slow 1m0.3s"} {
			require.Equal(t, want, <-starts)
		}
	})
}

func TestHandlerIsStuckHoweverItsContextEnds(t *testing.T) {
	for name, end := range map[string]func(*bourse.Broker, context.CancelFunc) error{
		"middleware": func(*bourse.Broker, context.CancelFunc) error { return nil },
		"abort":      func(b *bourse.Broker, _ context.CancelFunc) error { return b.Abort(ctx, "q", "hangs") },
		"stop":       func(_ *bourse.Broker, stop context.CancelFunc) error { stop(); return nil },
	} {
		bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
			released := make(chan struct{})
			defer synctest.Wait() // so that Shutdown finds no handler
			defer close(released)
			working, stop := context.WithCancel(ctx)
			defer stop()
			opts := bourse.WorkOptions{Grace: time.Second}
			if name == "middleware" {
				opts.Middleware = bourse.Chain(bourse.Timeout(time.Second))
			}
			_, err := b.StartWork(working, "q", mailHandler(func(context.Context, string) error { <-released; return nil }), opts)
			require.NoError(t, err)
			enqueue(t, b, "hangs")
			elapse(0)
			require.NoError(t, end(b, stop))
			elapse(16 * time.Second)
			require.Len(t, problems(t, b, "handler_stuck"), 1, name)
		})
	}
}

func TestChosenOutcomeHoldsAfterGrace(t *testing.T) {
	for _, c := range []struct {
		wrap func(error) error
		want string
	}{
		{bourse.Reject, "dead 1, delayed 0, ready 0; rejected 1, failed 0, released 0"},
		{func(err error) error { return bourse.RetryAfter(err, time.Hour) },
			"dead 0, delayed 1, ready 0; rejected 0, failed 1, released 0"},
		{func(error) error { return errors.New("killed") }, "dead 0, delayed 0, ready 1; rejected 0, failed 0, released 1"},
	} {
		for _, h := range []bourse.Handler{
			mailHandler(func(ctx context.Context, _ string) error { <-ctx.Done(); return c.wrap(ctx.Err()) }),
			bourse.Mux(mail.HandleMany(bourse.Many{Size: 1}, func(ctx context.Context, jobs []bourse.Job[string]) error {
				<-ctx.Done()
				jobs[0].Fail(c.wrap(ctx.Err()))
				return nil
			})),
		} {
			for _, shutdown := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					disk := new(storage.MemFS)
					b := open(t, bourse.Options{Engine: onFS(t, disk)}, bourse.Queue{Name: "q"})
					working, stop := context.WithCancel(ctx)
					defer stop()
					w, err := b.StartWork(working, "q", h, bourse.WorkOptions{Middleware: bourse.Chain(bourse.Metrics())})
					require.NoError(t, err)
					enqueue(t, b, "job")
					elapse(time.Second)
					if shutdown {
						go func() { _ = b.Shutdown(ctx) }() // Close waits for it
					} else {
						stop()
					}
					require.NoError(t, w.Wait(ctx))
					k := inspect.Activity(t, b).Kinds[0]
					require.NoError(t, b.Close())
					b = open(t, bourse.Options{Engine: onFS(t, disk)})
					elapse(0)
					s := stats(t, b, "q")
					require.Equal(t, c.want, fmt.Sprintf("dead %d, delayed %d, ready %d; rejected %d, failed %d, released %d",
						stats(t, b, bourse.ParkingQueue).Ready, s.Delayed, s.Ready, k.Rejected, k.Failed, k.Released))
				})
			}
		}
	}
}

func TestErrorsSayWhereAndWhy(t *testing.T) {
	waits := func(ctx context.Context, _ *bourse.Delivery) error { <-ctx.Done(); return ctx.Err() }
	panics := func(_ context.Context, d *bourse.Delivery) error { return errors.New(d.Deaths[3].Note) }
	const place = `^panic: runtime error: index out of range .* \(api_test.TestErrorsSayWhereAndWhy.func2 at pool_faults_test.go:\d+\)$`
	var reported error
	reports := func(next bourse.Handler) bourse.Handler {
		return func(ctx context.Context, d *bourse.Delivery) error {
			reported = next(ctx, d)
			return reported
		}
	}
	for _, c := range []struct {
		h       bourse.Handler
		opts    bourse.WorkOptions
		timeout time.Duration
		want    string
	}{
		{h: waits, opts: bourse.WorkOptions{Timeout: time.Minute}, want: `exceeded \(exceeded WorkOptions.Timeout of 1m0s\)$`},
		{h: waits, opts: bourse.WorkOptions{Timeout: time.Minute}, timeout: time.Second, want: `\(exceeded Message.Timeout of 1s\)$`},
		{h: bourse.Timeout(time.Second)(waits), opts: bourse.WorkOptions{Timeout: time.Minute}, want: `the Timeout middleware of 1s\)$`},
		{h: panics, want: place},
		{h: panics, opts: bourse.WorkOptions{Middleware: bourse.Chain(bourse.Metrics())}, want: place},
		{h: panics, opts: bourse.WorkOptions{Middleware: bourse.Chain(reports, bourse.Recover())}, want: place},
		{h: func(context.Context, *bourse.Delivery) error {
			return fmt.Errorf("get %s: %w", strings.Repeat("x", 1000), errors.New("connection refused"))
		}, want: `^get x+ \.\.\. x+: connection refused$`},
	} {
		bubble(t, bourse.Options{}, queuesLike(bourse.Queue{MaxRetries: bourse.NoRetry}, "q"), func(t *testing.T, b *bourse.Broker) {
			backlog(t, b, 1, bourse.Message{Timeout: c.timeout}, "q")
			require.NoError(t, b.WorkOne(ctx, "q", c.h, c.opts))
			elapse(0)
			d, err := b.Get(ctx, bourse.ParkingQueue)
			require.NoError(t, err)
			require.Regexp(t, c.want, d.Deaths[0].Note)
		})
	}
	require.Regexp(t, place, reported.Error())
}

func TestWrongPasswordIsLoggedAndListed(t *testing.T) {
	var log poolLog
	bubble(t, log.options(), []bourse.Declaration{bourse.JobQueue("q")}, func(t *testing.T, b *bourse.Broker) {
		var mended atomic.Bool
		startQueues(t, b, onlyQ, mailHandler(func(context.Context, string) error {
			if mended.Load() {
				return nil
			}
			return errors.New("wrong password")
		}), bourse.WorkOptions{})
		enqueue(t, b, "first")
		require.Len(t, log.with(`queue=q kind=mail id=first attempt=1 err="wrong password"`), 1)
		elapse(59 * time.Second)
		require.Empty(t, problems(t, b, "jobs_failing"))
		elapse(2 * time.Second)
		require.Equal(t, []bourse.JobProblem{{
			Reason: "jobs_failing", Queue: "q", Kind: "mail", Job: "first", Detail: "wrong password", Count: 1, Age: 61 * time.Second,
		}}, problems(t, b, "jobs_failing"))

		for i := range 10 {
			enqueue(t, b, fmt.Sprint(i))
			elapse(20 * time.Minute)
			require.Len(t, problems(t, b, "jobs_failing"), 1, "it lasts through long backoffs")
		}
		require.Len(t, log.with("most jobs of this kind fail"), 1)
		require.Len(t, log.with("more jobs of this kind have failed"), 5, "after 4 and 16 minutes, and then hourly")

		mended.Store(true)
		for i := range 5 {
			enqueue(t, b, fmt.Sprint("later", i))
		}
		elapse(30 * time.Second)
		require.Empty(t, problems(t, b, "jobs_failing"))
		require.Len(t, log.with("succeed again"), 1)
	})
}

func TestFailuresAmongSuccessesAreNoProblem(t *testing.T) {
	var log poolLog
	bubble(t, log.options(), []bourse.Declaration{bourse.JobQueue("q")}, func(t *testing.T, b *bourse.Broker) {
		startQueues(t, b, onlyQ, func(_ context.Context, d *bourse.Delivery) error {
			if d.ID == "poison" || strings.HasSuffix(d.ID, "7") && d.Failures == 0 {
				return errors.New("no luck")
			}
			return nil
		}, bourse.WorkOptions{})
		enqueue(t, b, "poison")
		for i := range 200 {
			enqueue(t, b, fmt.Sprint(i))
			elapse(30 * time.Second)
			require.Empty(t, problems(t, b, "jobs_failing"))
		}
		require.Equal(t, 5, len(log.with("level=WARN")), "the first failure and four summaries")
		require.LessOrEqual(t, len(log.with("succeed again")), 5, "at most one for each warning")
	})
}

func TestFailingKindIsForgottenWithItsJobs(t *testing.T) {
	bubble(t, bourse.Options{}, []bourse.Declaration{bourse.JobQueue("q")}, func(t *testing.T, b *bourse.Broker) {
		startQueues(t, b, onlyQ, mailHandler(func(context.Context, string) error { return bourse.Reject(nil) }), bourse.WorkOptions{})
		for i := range 3 {
			enqueue(t, b, fmt.Sprint(i))
		}
		elapse(time.Minute)
		require.Len(t, problems(t, b, "jobs_failing"), 1)
		elapse(3 * time.Minute)
		require.Empty(t, problems(t, b, "jobs_failing"))
	})
}

func TestUnknownKindIsAProblemUntilAWorkerHasIt(t *testing.T) {
	var log poolLog
	bubble(t, log.options(), []bourse.Declaration{bourse.JobQueue("q")}, func(t *testing.T, b *bourse.Broker) {
		startQueues(t, b, onlyQ, bourse.Mux(), bourse.WorkOptions{})
		enqueue(t, b, "renamed")
		elapse(3 * time.Minute)
		require.Empty(t, problems(t, b, "unknown_kind"))
		elapse(90 * time.Second)
		p := problems(t, b, "unknown_kind")
		require.Len(t, p, 1)
		require.Equal(t, []any{"q", "mail", "renamed", 1}, []any{p[0].Queue, p[0].Kind, p[0].Job, p[0].Count})
		require.Len(t, log.with("jobs keep coming back"), 1)

		require.NoError(t, b.Abort(ctx, "q", "renamed"))
		elapse(150 * time.Second)
		require.Empty(t, problems(t, b, "unknown_kind"))
	})
}

func TestRollingDeployRaisesNoUnknownKind(t *testing.T) {
	bubble(t, bourse.Options{}, []bourse.Declaration{bourse.JobQueue("q")}, func(t *testing.T, b *bourse.Broker) {
		startQueues(t, b, onlyQ, bourse.Mux(), bourse.WorkOptions{})
		startQueues(t, b, onlyQ, mailHandler(func(ctx context.Context, _ string) error { return takes(ctx, 20*time.Second) }),
			bourse.WorkOptions{})
		for i := range 20 { // the new worker is behind, so the old one gets the same jobs for minutes
			enqueue(t, b, fmt.Sprint(i))
		}
		for range 20 {
			elapse(30 * time.Second)
			require.Empty(t, problems(t, b, "unknown_kind"))
			require.Empty(t, problems(t, b, "kind_handled"))
		}
		require.EqualValues(t, 20, stats(t, b, "q").Acked)
	})
}

func TestIgnoredOptionsAreLoggedAndListed(t *testing.T) {
	var log poolLog
	q := bourse.JobQueue("q")
	bubble(t, log.options(), []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		urgent := mail.With(bourse.Message{Priority: 1})
		fromAMQP, err := urgent.With(bourse.Message{Properties: []byte{1}}).Message("")
		require.NoError(t, err)
		require.NoError(t, b.Publish(ctx, fromAMQP))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: 1}))
		require.Empty(t, inspect.Stats(t, b).JobProblems, "those are no jobs from Go")

		_, err = urgent.Enqueue(ctx, b, "a")
		require.NoError(t, err)
		_, err = urgent.SubmitBatch(ctx, b, []string{"b", "c"})
		require.NoError(t, err)
		require.Equal(t, []bourse.JobProblem{
			{Reason: "option_ignored", Queue: "q", Kind: "mail", Detail: "Message.Priority needs Queue.Priorities", Count: 3},
		}, problems(t, b, "option_ignored"))

		elapse(30 * time.Second)
		require.Len(t, problems(t, b, "option_ignored"), 1)
		elapse(4 * time.Minute)
		require.Empty(t, problems(t, b, "option_ignored"), "no more jobs have the option")
		_, err = urgent.Enqueue(ctx, b, "d")
		require.NoError(t, err)
		require.Len(t, log.with("cure=Queue.Priorities"), 1)
	})
}

func TestWorkerFindsAPriorityThatItsPublisherCouldNotCheck(t *testing.T) {
	for priorities, want := range map[int]int{0: 1, 2: 0} {
		declared := []bourse.Declaration{
			bourse.Queue{Name: "q", Priorities: priorities},
			bourse.Exchange{Name: "events", Kind: bourse.Fanout},
			bourse.Binding{Exchange: "events", Queue: "q"},
		}
		bubble(t, bourse.Options{}, declared, func(t *testing.T, b *bourse.Broker) {
			m, err := mail.With(bourse.Message{Priority: 1}).Message("")
			require.NoError(t, err)
			m.Exchange = "events"
			require.NoError(t, b.Publish(ctx, m))
			require.NoError(t, b.WorkOne(ctx, "q", mailHandler(func(context.Context, string) error { return nil }), bourse.WorkOptions{}))
			require.Len(t, problems(t, b, "option_ignored"), want)
		})
	}
}
