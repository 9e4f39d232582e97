package boursetest_test

// Goal: everyday uses of jobs work on a test broker. Method: a test runs a few lines as a user would write them. Where the manual prints
// those lines, TestEachRecipeHasATest compares them.

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// recipeBroker is the b of the recipes. Its Work returns at once, and leaves the jobs to RunAll.
type recipeBroker struct{ *boursetest.Broker }

func (b recipeBroker) Work(_ context.Context, queue string, h bourse.Handler, opts bourse.WorkOptions) error {
	b.Handle(queue, h, opts)
	return nil
}

func recipe(t *testing.T, lines func() error) {
	t.Helper()
	require.NoError(t, lines())
}

// logs redirects slog.Default to the returned builder until the test ends.
func logs(t *testing.T) *strings.Builder {
	text, before := new(strings.Builder), slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(text, nil)))
	t.Cleanup(func() { slog.SetDefault(before) })
	return text
}

// firstJobs fills queues with 40 jobs each. It returns a handler that counts by queue until n jobs have begun, and then ends ctx.
func firstJobs(t *testing.T, b *boursetest.Broker, n int, queues ...string) (context.Context, bourse.Handler, map[string]int) {
	for _, queue := range queues {
		for range 40 {
			put(t, b, queue, "", bourse.Message{})
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	t.Cleanup(stop)
	begun, counts := make(chan string), map[string]int{}
	go func() {
		for range n {
			counts[<-begun]++
		}
		stop()
	}()
	return ctx, func(_ context.Context, d *bourse.Delivery) error {
		select {
		case begun <- d.Queue:
		case <-ctx.Done():
			t.Error("a job began after the Work's context had ended")
		}
		<-ctx.Done()
		return nil
	}, counts
}

func TestRecipeTypedJobInAnHour(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "mail"})
	recipe(t, func() (err error) {
		remind := bourse.Kind[string]{Name: "remind", Queue: "mail", Defaults: bourse.Message{Timeout: time.Minute}}
		_, err = remind.With(bourse.Message{Delay: time.Hour}).Enqueue(ctx, b, "ann@example.com")
		boursetest.RequirePublished(b, remind, "ann@example.com")
		return err
	})
	b.Handle("mail", acks, none)
	runs := b.RunAll()
	require.Equal(t, []string{`"ann@example.com" mail 1h0m0s`}, formatRuns(runs))
	require.Equal(t, time.Minute, runs[0].Timeout)
}

func TestRecipeTwoQueuesWithALog(t *testing.T) {
	b, log := boursetest.New(t, bourse.Queue{Name: "mail"}, bourse.Queue{Name: "bulk"}), logs(t)
	ctx, send, begun := firstJobs(t, b, 8, "mail", "bulk")
	recipe(t, func() (err error) {
		opts := bourse.WorkOptions{Concurrency: 8, Middleware: bourse.Chain(bourse.Logging(nil))}
		err = b.WorkQueues(ctx, map[string]int{"mail": 3, "bulk": 1}, send, opts)
		return err
	})
	require.Equal(t, map[string]int{"mail": 6, "bulk": 2}, begun)
	require.Equal(t, 8, strings.Count(log.String(), "job done"))
}

func TestRecipeKinds(t *testing.T) {
	b, send := recipeBroker{boursetest.New(t, bourse.Queue{Name: "mail", Priorities: 2})}, acks
	recipe(t, func() error {
		type Email struct{ To string }
		welcome := bourse.Kind[Email]{Name: "welcome", Queue: "mail"}
		invoice := bourse.Kind[int]{Name: "invoice", Queue: "mail", Defaults: bourse.Message{Priority: 1}}

		id, err := welcome.Enqueue(ctx, b, Email{To: "ann@example.com"})
		if err != nil {
			return err
		}
		later := invoice.With(bourse.Message{Delay: time.Hour, Headers: map[string]any{"after": id}})
		if _, err := later.Enqueue(ctx, b, 17); err != nil {
			return err
		}

		jobs := bourse.Mux(
			welcome.Handle(func(ctx context.Context, e Email, d *bourse.Delivery) error { return send(ctx, d) }),
			invoice.Handle(func(ctx context.Context, order int, d *bourse.Delivery) error { return send(ctx, d) }),
		)
		err = b.Work(ctx, "mail", jobs, bourse.WorkOptions{Concurrency: 8})
		return err
	})
	runs := b.RunAll()
	require.Equal(t, []string{`{"To":"ann@example.com"} mail 0s`, "17 mail 1h0m0s"}, formatRuns(runs))
	require.Equal(t, []any{runs[0].ID, uint8(1)}, []any{runs[1].Headers["after"], runs[1].Priority})
}

func TestRecipeFanOut(t *testing.T) {
	b := boursetest.New(t, bourse.Exchange{Name: "events", Kind: bourse.Topic}, bourse.Queue{Name: "mail"}, bourse.Queue{Name: "stock"},
		bourse.Binding{Exchange: "events", Queue: "mail", Key: "order.*"},
		bourse.Binding{Exchange: "events", Queue: "stock", Key: "#.paid"})
	recipe(t, func() error {
		paid := bourse.Kind[int]{Name: "order.paid", Defaults: bourse.Message{Exchange: "events", Mandatory: true}}
		m, err := paid.Message(17)
		if err != nil {
			return err
		}
		err = b.Publish(ctx, m)
		for _, paid.Queue = range []string{"mail", "stock"} {
			boursetest.RequirePublished(b, paid, 17)
		}
		return err
	})
}

func TestRecipeStatus(t *testing.T) {
	b, body, log := boursetest.New(t), []byte("all"), logs(t)
	recipe(t, func() error {
		if err := b.Declare(ctx, bourse.Queue{Name: "exports", Status: bourse.StatusMemory{Window: 24 * time.Hour}}); err != nil {
			return err
		}
		id, err := b.Enqueue(ctx, "exports", bourse.Message{Body: body})
		if err != nil {
			return err
		}
		status, err := b.Status(ctx, "exports", id)
		slog.Info("export", "state", status.State, "place", status.Place) // waiting, 1
		return err
	})
	require.Contains(t, log.String(), "state=waiting place=1")
	b.Handle("exports", func(_ context.Context, d *bourse.Delivery) error { return d.SetResult([]byte("all.csv")) }, none)
	status, err := b.Status(ctx, "exports", b.RunAll()[0].ID)
	require.NoError(t, err)
	require.Equal(t, []any{bourse.JobDone, "all.csv"}, []any{status.State, string(status.Result)})
}

func TestRecipeAbort(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "mail"})
	put(t, b, "mail", "to all", bourse.Message{ID: "newsletter-17"})
	b.Handle("mail", func(running context.Context, _ *bourse.Delivery) (err error) {
		err = b.Abort(ctx, "mail", "newsletter-17")
		return errors.Join(err, context.Cause(running))
	}, none)
	runs := b.RunAll()
	require.Len(t, runs, 1)
	require.EqualError(t, runs[0].Err, bourse.ErrAborted.Error())
	b.RequireEmpty()
}

func TestRecipeTimeout(t *testing.T) {
	b, body := boursetest.New(t, bourse.Queue{Name: "mail"}), []byte("long")
	recipe(t, func() (err error) {
		_, err = b.Enqueue(ctx, "mail", bourse.Message{Body: body, Timeout: 2 * time.Hour})
		return err
	})
	b.Handle("mail", func(ctx context.Context, d *bourse.Delivery) error {
		b.Clock.Advance(2*time.Hour - time.Duration(d.Failures)) // the second attempt is just in time
		return ctx.Err()
	}, bourse.WorkOptions{Timeout: time.Minute})
	require.Equal(t, []string{"long mail 0s failed 1", "long mail 2h0m0s"}, formatRuns(b.RunAll()))
	b.RequireEmpty()
}

func TestRecipeMiddleware(t *testing.T) {
	b, log := recipeBroker{boursetest.New(t, bourse.Queue{Name: "mail"})}, logs(t)
	send := func(ctx context.Context, d *bourse.Delivery) error {
		b.Clock.Advance(time.Minute - time.Duration(d.Failures))
		return ctx.Err()
	}
	recipe(t, func() (err error) {
		tenant := func(next bourse.Handler) bourse.Handler {
			return func(ctx context.Context, d *bourse.Delivery) error {
				if d.Headers["tenant"] == nil {
					return bourse.Reject(errors.New("no tenant"))
				}
				return next(ctx, d)
			}
		}
		chain := bourse.Chain(bourse.Logging(slog.Default()), bourse.Metrics(), bourse.Timeout(time.Minute), tenant)
		err = b.Work(ctx, "mail", send, bourse.WorkOptions{Middleware: chain})
		return err
	})
	put(t, b.Broker, "mail", "stray", bourse.Message{})
	put(t, b.Broker, "mail", "slow", bourse.Message{Headers: map[string]any{"tenant": 7}})
	require.Equal(t, []string{"stray mail 0s failed 1", "slow mail 0s failed 1", "slow mail 1m0s"}, formatRuns(b.RunAll()))
	b.RequirePublished(bourse.ParkingQueue, "stray")
	require.Contains(t, log.String(), `took=1m0s err="context deadline exceeded"`)
	k := inspect.Activity(t, b.Broker.Broker).Kinds[0]
	require.Equal(t, []uint64{1, 1, 1}, []uint64{k.Done, k.Failed, k.Rejected})
}

func TestRecipeReconcile(t *testing.T) {
	b, log := boursetest.New(t, bourse.Queue{Name: "mail"}, bourse.Schedule{Name: "old", Every: time.Hour}), logs(t)
	recipe(t, func() error {
		changes, err := b.Reconcile(ctx, bourse.ReconcileOptions{Prune: true},
			bourse.Queue{Name: "mail", MaxRetries: 5},
			bourse.Schedule{Name: "digest", Cron: "0 7 * * *", Message: bourse.Message{RoutingKey: "mail"}},
		)
		for _, c := range changes {
			slog.Info(c.String()) // update queue "mail": MaxRetries from 20 to 5
		}
		return err
	})
	require.Contains(t, log.String(), `update queue \"mail\": MaxRetries from 20 to 5`)
	require.Contains(t, log.String(), `remove schedule \"old\"`)
	b.Handle("mail", acks, none)
	require.Equal(t, []string{" mail 7h0m0s"}, formatRuns(b.RunFor(24*time.Hour)))
}

func TestRecipeShards(t *testing.T) {
	b, body, send := recipeBroker{boursetest.New(t)}, []byte("first"), acks
	recipe(t, func() (err error) {
		orders := bourse.JobQueue("orders")
		orders.Shards = 8
		if err := b.Declare(ctx, orders); err != nil {
			return err
		}
		if _, err := b.Enqueue(ctx, "orders", bourse.Message{GroupID: "customer-42", Body: body}); err != nil {
			return err
		}
		err = b.Work(ctx, "orders", send, bourse.WorkOptions{Concurrency: 16})
		return err
	})
	put(t, b.Broker, "orders", "second", bourse.Message{GroupID: "customer-42"})
	require.Equal(t, []string{"first orders 0s", "second orders 0s"}, formatRuns(b.RunAll()))
	s, _ := inspect.QueueStats(t, b.Broker.Broker, "orders")
	require.True(t, slices.ContainsFunc(s.Shards, func(shard bourse.QueueStats) bool { return shard.Acked == 2 }))
}

// lostConfirm stores the first job, but reports that the outcome is unknown.
type lostConfirm struct {
	*boursetest.Broker
	calls int
}

func (b *lostConfirm) Enqueue(ctx context.Context, queue string, m bourse.Message) (string, error) {
	id, err := b.Broker.Enqueue(ctx, queue, m)
	b.calls++
	if b.calls == 1 && err == nil {
		err = bourse.ErrUnknownOutcome
	}
	return id, err
}

func TestRecipeRetryAnEnqueue(t *testing.T) {
	b := &lostConfirm{Broker: boursetest.New(t, bourse.Queue{Name: "mail", Dedup: bourse.Dedup{Window: time.Hour}})}
	body := []byte("hello")
	recipe(t, func() error {
		id, err := b.Enqueue(ctx, "mail", bourse.Message{Body: body})
		if errors.Is(err, bourse.ErrUnknownOutcome) {
			_, err = b.Enqueue(context.WithoutCancel(ctx), "mail", bourse.Message{ID: id, Body: body})
		}
		return err
	})
	s, _ := inspect.QueueStats(t, b.Broker.Broker, "mail")
	require.Equal(t, []int{2, 1}, []int{b.calls, s.Ready})
}

func TestRecipeWeights(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "urgent"}, bourse.Queue{Name: "normal"}, bourse.Queue{Name: "bulk"})
	ctx, send, begun := firstJobs(t, b, 8, "urgent", "normal", "bulk")
	recipe(t, func() (err error) {
		weights := map[string]int{"urgent": 6, "normal": 3, "bulk": 1}
		err = b.WorkQueues(ctx, weights, send, bourse.WorkOptions{Concurrency: 8})
		return err
	})
	require.Equal(t, map[string]int{"urgent": 5, "normal": 2, "bulk": 1}, begun)
}

// The test clock stands still during a commit, so a broker for tests runs the jobs as it does without the option.
func TestRecipeAutoPrefetch(t *testing.T) {
	b := recipeBroker{boursetest.New(t, bourse.Queue{Name: "mail"})}
	for range 20 {
		put(t, b.Broker, "mail", "", bourse.Message{})
	}
	send := func(context.Context, *bourse.Delivery) error { return nil }
	recipe(t, func() (err error) {
		err = b.Work(ctx, "mail", send, bourse.WorkOptions{Concurrency: 8, AutoPrefetch: true})
		return err
	})
	require.Len(t, b.RunAll(), 20)
	b.RequireEmpty()
}

func TestRecipeTest(t *testing.T) {
	send := func(ctx context.Context, d *bourse.Delivery) error {
		if d.Failures < 3 {
			return fails(ctx, d)
		}
		return nil
	}
	broker := boursetest.New(t, bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff})
	remind := bourse.Kind[string]{Name: "remind", Queue: "mail", Defaults: bourse.Message{Delay: 24 * time.Hour}}
	if _, err := remind.Enqueue(ctx, broker, "ann"); err != nil {
		t.Fatal(err)
	}
	boursetest.RequirePublished(broker, remind, "ann")

	broker.Handle("mail", send, bourse.WorkOptions{})
	runs := broker.RunAll() // skips the day's delay and any retry backoff
	t.Log(runs)
	broker.RequireEmpty() // fails if a job is left, and shows why a dead letter died
	require.Len(t, runs, 4)
	require.Equal(t, "`\"ann\"` of the kind \"remind\" in \"mail\" at 2030-01-02 00:00:00, attempt 1: no luck", runs[0].String())
}

func succeed(context.Context, *bourse.Delivery) error { return nil }

func TestRecipeRetriesForOneJob(t *testing.T) {
	b, log := recipeBroker{boursetest.New(t, bourse.Queue{Name: "mail"})}, logs(t)
	send := func(context.Context, *bourse.Delivery) error { return errors.New("down") }
	recipe(t, func() (err error) {
		webhook := bourse.Kind[string]{Name: "webhook", Queue: "mail", Defaults: bourse.Message{
			MaxRetries: 3,
			Retry:      &bourse.Backoff{Min: time.Minute, Max: time.Hour},
		}}
		err = b.Work(ctx, "mail", bourse.Mux(webhook.Handle(func(ctx context.Context, url string, d *bourse.Delivery) error {
			err := send(ctx, d)
			if err != nil && d.LastAttempt() {
				slog.Warn("giving up", "url", url)
			}
			return err
		})), bourse.WorkOptions{})
		_, failed := webhook.Enqueue(ctx, b, "https://example.com")
		return errors.Join(err, failed)
	})
	runs := b.RunAll()
	require.Len(t, runs, 4)
	require.Equal(t, (1+2+4)*time.Minute, runs[3].At.Sub(runs[0].At))
	require.Equal(t, 1, strings.Count(log.String(), "giving up"))
}

func TestRecipeSnooze(t *testing.T) {
	b, send := recipeBroker{boursetest.New(t, bourse.Queue{Name: "mail", MaxRetries: bourse.NoRetry})}, succeed
	opens := b.Clock.Now().Add(25 * time.Minute)
	ready := func() bool { return b.Clock.Now().After(opens) }
	put(t, b.Broker, "mail", "", bourse.Message{})
	recipe(t, func() (err error) {
		err = b.Work(ctx, "mail", func(ctx context.Context, d *bourse.Delivery) error {
			if !ready() {
				return d.Release(10 * time.Minute)
			}
			return send(ctx, d)
		}, bourse.WorkOptions{})
		return err
	})
	require.Len(t, b.RunAll(), 4)
	b.RequireEmpty()
}

func TestRecipeWaitForAResult(t *testing.T) {
	b, ctx := boursetest.New(t, bourse.Queue{Name: "texts", Status: bourse.StatusMemory{Window: time.Hour}}), t.Context()
	recipe(t, func() error {
		count := bourse.ResultKind[string, int]{Kind: bourse.Kind[string]{Name: "count", Queue: "texts"}}
		jobs := bourse.Mux(count.Handle(func(_ context.Context, text string, _ *bourse.Delivery) (int, error) {
			return len(strings.Fields(text)), nil
		}))
		if _, err := b.StartWork(ctx, "texts", jobs, bourse.WorkOptions{}); err != nil {
			return err
		}

		words, err := count.Call(ctx, b, "three short words") // Enqueue, then Wait
		if failed, ok := errors.AsType[*bourse.JobError](err); ok {
			slog.Warn("no result", "state", failed.Status.State, "error", failed.Status.Note)
		}
		require.Equal(t, 3, words)
		return err
	})
}

func TestRecipeProgress(t *testing.T) {
	b, imported, failed := recipeBroker{boursetest.New(t, bourse.Queue{Name: "imports"})}, 0, false
	importPage := func(page int64) error {
		if page == 60 && !failed {
			failed = true
			return errors.New("timeout")
		}
		imported++
		return nil
	}
	put(t, b.Broker, "imports", "", bourse.Message{})
	recipe(t, func() (err error) {
		err = b.Work(ctx, "imports", func(ctx context.Context, d *bourse.Delivery) error {
			p, err := d.Progress(ctx) // zero in the first attempt
			if err != nil {
				return err
			}
			p.Total = 100
			for p.Done < p.Total {
				if err := importPage(p.Done); err != nil {
					return err
				}
				p.Done++
				if err := d.SaveProgress(ctx, p); err != nil {
					return err
				}
			}
			return nil
		}, bourse.WorkOptions{})
		return err
	})
	require.Len(t, b.RunAll(), 2)
	require.Equal(t, 100, imported, "no page is imported twice")
}

func TestRecipeUniqueJobs(t *testing.T) {
	b, log := boursetest.New(t), logs(t)
	submit := func() error {
		if err := b.Declare(ctx, bourse.Queue{Name: "search", Dedup: bourse.Dedup{UntilStarted: true}}); err != nil {
			return err
		}
		reindex := bourse.Kind[int]{Name: "reindex", Queue: "search", Unique: true}
		job, err := reindex.Submit(ctx, b, 17)
		if job.Duplicate {
			slog.Info("already queued", "id", job.ID)
		}
		return err
	}
	recipe(t, submit)
	recipe(t, submit)
	changed := false
	b.Handle("search", func(context.Context, *bourse.Delivery) error {
		if changed {
			return nil
		}
		changed = true
		return submit()
	}, bourse.WorkOptions{})
	require.Len(t, b.RunAll(), 2, "one more run for the change during the first")
	require.Equal(t, 1, strings.Count(log.String(), "already queued"))
}

func TestRecipeDebounce(t *testing.T) {
	b := boursetest.New(t)
	began := b.Clock.Now()
	for _, text := range []string{"a", "ab", "abc"} {
		b.Clock.Advance(20 * time.Second)
		recipe(t, func() (err error) {
			debounced := bourse.Dedup{UntilStarted: true, OnDuplicate: bourse.DebounceWaiting}
			if err := b.Declare(ctx, bourse.Queue{Name: "previews", Dedup: debounced}); err != nil {
				return err
			}
			type Document struct{ Name, Text string }
			preview := bourse.Kind[Document]{
				Name: "preview", Queue: "previews", Defaults: bourse.Message{Delay: 30 * time.Second},
				UniqueKey: func(d Document) string { return d.Name },
			}
			_, err = preview.Enqueue(ctx, b, Document{"notes", text})
			return err
		})
	}
	b.Handle("previews", succeed, bourse.WorkOptions{})
	runs := b.RunAll()
	require.Len(t, runs, 1)
	require.Equal(t, 90*time.Second, runs[0].At.Sub(began))
	require.JSONEq(t, `{"Name": "notes", "Text": "abc"}`, string(runs[0].Body))
}

func TestRecipeBatch(t *testing.T) {
	b, log := boursetest.New(t, bourse.Queue{Name: "mail", Dedup: bourse.Dedup{UntilDone: true}}), logs(t)
	recipe(t, func() error {
		invoice := bourse.Kind[int]{Name: "invoice", Queue: "mail", Unique: true}
		jobs, err := invoice.SubmitBatch(ctx, b, []int{17, 18, 17})
		for _, job := range jobs {
			slog.Info("invoice", "id", job.ID, "duplicate", job.Duplicate)
		}
		require.Equal(t, jobs[0].ID, jobs[2].ID)
		return err
	})
	require.Equal(t, 1, strings.Count(log.String(), "duplicate=true"))
}

func TestRecipeLimits(t *testing.T) {
	b := boursetest.New(t)
	recipe(t, func() error {
		queue := bourse.JobQueue("sync")
		queue.Concurrency = 50
		queue.GroupConcurrency = 2
		queue.GroupRate = bourse.Rate{Deliveries: 10, Per: time.Minute}
		queue.BackoffFreesGroup = true
		_, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, queue)
		return err
	})
	for i := range 15 {
		put(t, b, "sync", string(rune(i)), bourse.Message{GroupID: "busy"})
	}
	put(t, b, "sync", "other", bourse.Message{GroupID: "quiet"})
	b.Handle("sync", func(_ context.Context, d *bourse.Delivery) error {
		if d.Body[0] < 2 && d.Failures == 0 {
			return errors.New("down")
		}
		return nil
	}, bourse.WorkOptions{})
	require.Len(t, b.RunFor(0), 11, "the burst of one tenant, although two of its jobs are in backoff, and the job of the other")
	began := b.Clock.Now()
	require.Len(t, b.RunAll(), 7)
	require.Equal(t, 7*6*time.Second, b.Clock.Now().Sub(began))
	b.RequireEmpty()
}

func TestRecipeWorkflow(t *testing.T) {
	broker := boursetest.New(t, bourse.Queue{Name: "images"})
	ctx, b, ran := t.Context(), broker.Broker, make(chan string, 2)
	_, err := b.StartWork(ctx, "images", func(_ context.Context, d *bourse.Delivery) error {
		ran <- string(d.Body)
		return nil
	}, bourse.WorkOptions{})
	require.NoError(t, err)
	require.NoError(t, func() error {
		fetch := bourse.Kind[string]{Name: "fetch", Queue: "images"}
		resize := bourse.Kind[int]{Name: "resize", Queue: "images"}
		id, err := flow.Start(ctx, b, flow.Flow{Steps: flow.Chain(
			flow.NewStep("fetch", fetch, "https://example.com/17.jpg"),
			flow.NewStep("small", resize, 200),
		)})
		if err != nil {
			return err
		}
		status, err := flow.Wait(ctx, b, id)
		slog.Info("image", "state", status.State) // done
		require.Equal(t, flow.Done, status.State)
		return err
	}())
	require.Equal(t, []string{`"https://example.com/17.jpg"`, "200"}, []string{<-ran, <-ran})
}
