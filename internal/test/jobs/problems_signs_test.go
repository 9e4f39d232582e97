package jobs

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestQueueWithoutWorker(t *testing.T) {
	sharded := jobs
	sharded.Shards = 2
	for name, c := range map[string]struct {
		queue bourse.Queue
		m     bourse.Message
	}{
		"jobs": {queue: jobs}, "plain": {queue: bourse.Queue{Name: "q"}}, "shards": {queue: sharded},
		"delayed": {jobs, bourse.Message{Delay: time.Hour}}, "transient": {jobs, bourse.Message{Transient: true}},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, c.queue, func(f *fixture) {
				elapse(time.Hour)
				f.send(6, c.m)
				f.staysHealthy(c.m.Delay+9*time.Minute, func() {})
				elapse(2*time.Minute + time.Second)
				require.NotEmpty(f, f.logged("WARN", "no_worker"), "before any call of Stats")
				require.Equal(f, bourse.JobProblem{Reason: "no_worker", Queue: "q", Count: 6, Age: 661 * time.Second}, f.problem("no_worker"))
				_, err := f.b.StartWork(f.Context(), "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
				require.NoError(f, err)
				elapse(2 * time.Minute)
				f.healthy()
				require.Len(f, f.logged("INFO", "no_worker"), len(f.logged("WARN", "no_worker")))
			})
		})
	}
}

func TestTimeWithoutWorkerBeginsAgain(t *testing.T) {
	for name, event := range map[string]func(f *fixture){
		"a worker leaves":   func(f *fixture) { _, stop := f.consume(func(*bourse.Delivery) error { return nil }); stop() },
		"a restart":         func(f *fixture) { f.restart() },
		"an hour's outage":  func(f *fixture) { require.NoError(f, f.b.Close()); elapse(time.Hour); f.open() },
		"an operator's Get": func(f *fixture) { getOne(f) },
		"a pause": func(f *fixture) {
			require.NoError(f, errors.Join(f.b.Pause(f.Context(), "q"), f.b.Resume(f.Context(), "q")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, jobs, func(f *fixture) {
				_, stop := f.consume((*bourse.Delivery).Ack)
				stop()
				f.send(2, good)
				elapse(9 * time.Minute)
				event(f)
				f.staysHealthy(9*time.Minute, func() {})
				elapse(2*time.Minute + time.Second)
				require.Len(f, f.logged("WARN", "no_worker"), 1)
				f.problem("no_worker")
			})
		})
	}
}

func getOne(f *fixture) {
	d, err := f.b.Get(f.Context(), "q")
	require.NoError(f, err)
	require.NoError(f, d.Ack())
}

func TestQueuesThatNeedNoWorker(t *testing.T) {
	rejectIn := func(f *fixture, source bourse.Queue) {
		require.NoError(f, f.b.Declare(f.Context(), source))
		consume(f, f.b, source.Name, func(d *bourse.Delivery) error { return d.Reject("no") })
		require.NoError(f, f.b.Publish(f.Context(), bourse.Message{RoutingKey: source.Name}))
	}
	for name, prepare := range map[string]func(f *fixture){
		"empty":   func(*fixture) {},
		"not due": func(f *fixture) { f.send(1, bourse.Message{Delay: 24 * time.Hour}) },
		"busy":    func(f *fixture) { f.consume(func(*bourse.Delivery) error { return nil }); f.send(500, good) },
		"paused":  func(f *fixture) { require.NoError(f, f.b.Pause(f.Context(), "q")); f.send(1, good) },
		"paused group": func(f *fixture) {
			require.NoError(f, f.b.PauseGroup(f.Context(), "q", "acme"))
			f.send(1, bourse.Message{GroupID: "acme"})
		},
		"Get": func(f *fixture) { f.send(2, good); getOne(f) },
		"dead letters": func(f *fixture) {
			rejectIn(f, bourse.Queue{Name: "source", DeadLetter: bourse.DeadLetter{RoutingKey: "q"}})
		},
		"parked": func(f *fixture) { rejectIn(f, bourse.JobQueue("source")) },
		"delay by TTL": func(f *fixture) {
			require.NoError(f, f.b.Declare(f.Context(), bourse.Queue{Name: "wait", DeadLetter: bourse.DeadLetter{RoutingKey: "q"}}))
			require.NoError(f, f.b.Publish(f.Context(), bourse.Message{RoutingKey: "wait", TTL: time.Hour}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, jobs, func(f *fixture) {
				prepare(f)
				elapse(15 * time.Minute)
				require.Empty(f, inspect.Stats(f, f.b).JobProblems)
				require.Empty(f, f.lines("no_worker"))
			})
		})
	}
}

func TestOldJobQueueIsLoggedOnce(t *testing.T) {
	old, off := jobs, jobs
	old.History = bourse.History{}
	old.MaxCrashes = 0
	off.History.Window = bourse.NoHistory
	off.MaxCrashes = 0
	for name, c := range map[string]struct {
		has, declared bourse.Queue
		lines         int
	}{"old": {old, jobs, 1}, "new": {jobs, jobs, 0}, "not wanted": {old, old, 0}, "off": {off, jobs, 0}} {
		for call, declare := range map[string]func(*fixture, *bourse.Broker) error{
			"Declare": func(f *fixture, b *bourse.Broker) error { return b.Declare(f.Context(), c.declared) },
			"Reconcile": func(f *fixture, b *bourse.Broker) error {
				_, err := b.Reconcile(f.Context(), bourse.ReconcileOptions{}, c.declared)
				return err
			},
		} {
			onBothSides(t, name+"/"+call, c.has, func(f *fixture, b *bourse.Broker) {
				require.NoError(f, errors.Join(declare(f, b), declare(f, b)))
				require.Len(f, f.lines("lacks History and MaxCrashes", "queue=q"), c.lines)

				require.NoError(f, b.Update(f.Context(), jobs))
				q, _ := inspect.Queue(f, f.b, "q")
				require.Equal(f, []any{jobs.History, jobs.MaxCrashes}, []any{q.History, q.MaxCrashes}, "the cure that the line names")
			})
		}
	}
}

// Each way of stopping meets each way in which a handler reacts. Only the job that has run has an attempt, and none has a failure.
func TestInterruptedRunIsAnAttempt(t *testing.T) {
	stops := map[string]func(b *bourse.Broker, endWork func()){
		"Work ends": func(b *bourse.Broker, endWork func()) { endWork(); elapse(time.Minute); _ = b.Close() },
		"Shutdown":  func(b *bourse.Broker, _ func()) { _ = b.Shutdown(context.Background()) },
		"Close":     func(b *bourse.Broker, _ func()) { _ = b.Close() },
		"short Shutdown": func(b *bourse.Broker, _ func()) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = b.Shutdown(ctx)
		},
	}
	handlers := map[string]func(own, ofWork, ofTest context.Context) error{
		"obeys":         func(own, _, _ context.Context) error { <-own.Done(); return errors.New("smtp: connection closed") },
		"stops at once": func(_, ofWork, _ context.Context) error { <-ofWork.Done(); return ofWork.Err() },
		"ignores":       func(_, _, ofTest context.Context) error { <-ofTest.Done(); return nil },
	}
	for how, stop := range stops {
		for reaction, handle := range handlers {
			for shape, opts := range map[string]bourse.WorkOptions{"pool": {}, "prefetch": {Prefetch: 5}, "many": {}} {
				onBothSides(t, how+"/"+reaction+"/"+shape, jobs, func(f *fixture, worker *bourse.Broker) {
					ctx, endWork := context.WithCancel(f.Context())
					defer endWork()
					h := func(own context.Context, _ *bourse.Delivery) error { return handle(own, ctx, f.Context()) }
					if shape == "many" {
						h = bourse.Mux(numberKind.HandleMany(bourse.Many{Size: 2}, func(own context.Context, _ []bourse.Job[int]) error {
							return handle(own, ctx, f.Context())
						}))
					}
					_, err := worker.StartWork(ctx, "q", h, opts)
					require.NoError(f, err)
					f.send(2, numberJob)
					elapse(time.Minute)
					stop(worker, endWork)
					synctest.Wait()
					f.open()

					ran, err := f.b.Job(f.Context(), "q", "j1")
					require.NoError(f, err)
					require.Len(f, ran.Attempts, 1)
					a := ran.Attempts[0]
					require.Equal(f, []any{"interrupted", "", "", 1, 21}, []any{a.Outcome, a.Error, ran.Error, ran.Attempt, ran.MaxAttempts})
					require.GreaterOrEqual(f, a.Ended.Sub(a.Began), 59*time.Second)
					waited, err := f.b.Job(f.Context(), "q", "j2")
					require.NoError(f, err)
					require.Empty(f, waited.Attempts)
					d, err := f.b.Get(f.Context(), "q")
					require.NoError(f, err)
					require.Equal(f, []any{"j1", 2, 0}, []any{d.ID, d.Deliveries, d.Failures})
				})
			}
		}
	}
}
