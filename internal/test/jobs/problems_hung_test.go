package jobs

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/remotetest"
)

// onBothSides runs test with a worker in the process of the broker, and with one that is its client.
func onBothSides(t *testing.T, name string, q bourse.Queue, test func(f *fixture, worker *bourse.Broker)) {
	t.Run(name+"/here", func(t *testing.T) { withFixture(t, q, func(f *fixture) { test(f, f.b) }) })
	t.Run(name+"/client", func(t *testing.T) {
		withFixture(t, q, func(f *fixture) {
			client, err := remotetest.Through(f.b, bourse.Options{Logger: f.logger()})
			require.NoError(f, err)
			defer client.Close()
			test(f, client)
		})
	})
}

func probe(b *bourse.Broker, name string) string {
	synctest.Wait()
	w := httptest.NewRecorder()
	admin.Health(b).ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), http.MethodGet, "/health/"+name, http.NoBody))
	return fmt.Sprint(w.Code, " ", w.Body)
}

var (
	minuteJobs = bourse.Queue{Name: "q", AckDeadline: time.Minute, Retry: bourse.Backoff{Pauses: []time.Duration{24 * time.Hour}}}
	numberKind = bourse.Kind[int]{Name: "number", Queue: "q"}
	numberJob  = bourse.Message{Body: []byte("1"), Headers: map[string]any{bourse.KindHeader: "number"}}
)

// hangs returns a handler that ignores its context until it gets a value from goOn.
func hangs(goOn <-chan struct{}) bourse.Handler {
	return func(context.Context, *bourse.Delivery) error { <-goOn; return nil }
}

func TestHungPoolFailsOnlyLiveness(t *testing.T) {
	for name, c := range map[string]struct {
		opts           bourse.WorkOptions
		queues, many   bool
		shards, hungIn int // minutes
	}{
		"Work":          {hungIn: 12},
		"shards":        {shards: 2, hungIn: 12},
		"Prefetch":      {opts: bourse.WorkOptions{Prefetch: 50}, hungIn: 12},
		"AutoPrefetch":  {opts: bourse.WorkOptions{AutoPrefetch: true}, hungIn: 12},
		"short Timeout": {opts: bourse.WorkOptions{Timeout: time.Second}, hungIn: 11},
		"long Timeout":  {opts: bourse.WorkOptions{Timeout: time.Hour}, hungIn: 71},
		"WorkQueues":    {queues: true, hungIn: 12},
		"HandleMany":    {many: true, hungIn: 12},
	} {
		q := minuteJobs
		q.Shards = c.shards
		onBothSides(t, name, q, func(f *fixture, worker *bourse.Broker) {
			goOn := make(chan struct{})
			defer close(goOn)
			h, weights := hangs(goOn), map[string]int{"q": 1}
			if c.many {
				h = bourse.Mux(numberKind.HandleMany(bourse.Many{Size: 2}, func(context.Context, []job) error { <-goOn; return nil }))
			}
			if c.queues {
				require.NoError(f, f.b.Declare(f.Context(), bourse.Queue{Name: "idle"}))
				weights["idle"] = 1
			}
			opts := c.opts
			opts.Concurrency = 2
			_, err := worker.StartWorkQueues(f.Context(), weights, h, opts)
			require.NoError(f, err)
			f.send(6, numberJob)
			elapse(time.Duration(c.hungIn)*time.Minute - time.Second)
			require.Contains(f, probe(worker, "live"), "200")
			elapse(2 * time.Second)
			if c.opts.Prefetch > 0 && worker != f.b {
				// The first check coincides with the ack deadline of the prefetched jobs, and can miss them on their way to the server.
				elapse(10 * time.Second)
			}
			require.Regexp(f, `^503 .*all handlers of queue \\"q\\" are hung`, probe(worker, "live"))
			require.Contains(f, probe(worker, "ready"), "200")
			require.Equal(f, bourse.Health{Ready: true, SafeToStop: true, HungHandlers: `queue "q"`}, worker.Health())
			require.Equal(f, worker != f.b, f.b.Health().Live, "the server of a hung client")
			elapse(time.Hour)
			require.False(f, worker.Health().Live)
			require.Len(f, f.lines("level=ERROR", "are hung", "queue=q"), 1)

			goOn <- struct{}{}
			require.Contains(f, probe(worker, "live"), "200")
		})
	}
}

func TestHungPoolNeedsAllHandlersAndWaitingJobs(t *testing.T) {
	onBothSides(t, "", minuteJobs, func(f *fixture, worker *bourse.Broker) {
		goOn := make(chan struct{})
		defer close(goOn)
		ctx, stop := context.WithCancel(f.Context())
		defer stop()
		_, err := worker.StartWork(ctx, "q", hangs(goOn), bourse.WorkOptions{Concurrency: 2})
		require.NoError(f, err)
		liveAfter := func(d time.Duration) bool { elapse(d); return worker.Health().Live }
		f.send(1, good)
		elapse(time.Hour)
		f.send(2, good)
		require.True(f, liveAfter(10*time.Minute), "the second handler is not hung yet")
		require.False(f, liveAfter(3*time.Minute))

		require.NoError(f, f.b.Pause(f.Context(), "q"))
		require.True(f, liveAfter(time.Minute), "paused")
		require.NoError(f, f.b.Resume(f.Context(), "q"))
		require.NoError(f, cancelWaiting(f))
		require.True(f, liveAfter(time.Hour), "no job is due")
		f.send(1, good)
		require.False(f, liveAfter(11*time.Second))
		stop()
		require.True(f, liveAfter(time.Minute), "the Work has ended")
	})
}

func cancelWaiting(f *fixture) error {
	j, err := f.b.Job(f.Context(), "q", "j3")
	require.NoError(f, err)
	return f.b.Cancel(f.Context(), j.Locator)
}

// A job that takes hours is not hung while its context or its delivery lasts.
func TestLongJobsAreNotHung(t *testing.T) {
	ways := map[string]bourse.WorkOptions{"AutoExtend": {AutoExtend: true}, "Timeout": {Timeout: 2 * time.Hour}, "Extend": {}}
	for name, opts := range ways {
		onBothSides(t, name, minuteJobs, func(f *fixture, worker *bourse.Broker) {
			goOn := make(chan struct{})
			defer close(goOn)
			_, err := worker.StartWork(f.Context(), "q", func(_ context.Context, d *bourse.Delivery) error {
				if name == "Extend" {
					_ = d.Extend(2 * time.Hour)
				}
				<-goOn
				return nil
			}, opts)
			require.NoError(f, err)
			f.send(2, good)
			elapse(time.Hour)
			require.True(f, worker.Health().Live)
		})
	}
}
