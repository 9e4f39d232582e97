package jobs

// Goal: a poison job dead-letters only itself, and a backlog of failed jobs does not crawl. Method: handlers that fail whole calls.

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

const poison = 7

// poisoned returns a handler that takes 200 ms, unless its call has the poison job.
func poisoned(fail manyHandler) manyHandler {
	return func(ctx context.Context, jobs []job) error {
		if slices.Contains(argsOf(jobs), poison) {
			return fail(ctx, jobs)
		}
		return takes(ctx, 200*time.Millisecond)
	}
}

func fails(context.Context, []job) error { return errDown }

func requireOnlyPoisonIsDead(t *testing.T, b *bourse.Broker) {
	t.Helper()
	require.Equal(t, []string{fmt.Sprint(poison)}, brokertest.Drain(t, b, bourse.ParkingQueue))
	s := brokertest.Stats(t, b, "q")
	require.Zero(t, s.Ready+s.Unacked+s.Delayed)
}

// mostFailures returns the most failures that a healthy job has had.
func (r *rig) mostFailures() (most int) {
	for _, c := range r.callsSoFar() {
		if !slices.Equal(c.args, []int{poison}) {
			most = max(most, c.failures)
		}
	}
	return most
}

func TestOnePoisonJobAmongTenThousand(t *testing.T) {
	testenv.NotQuick(t)
	const jobs = 10_000
	queues := []bourse.Queue{bourse.JobQueue("q"), {}}
	for _, q := range queues[:testenv.Size(1, 2)] {
		withRig(t, q, func(r *rig) {
			r.put(1, jobs, plain)
			r.work(bourse.Many{Size: 50, Wait: time.Second}, handlers(200), poisoned(fails))
			elapse(2 * time.Minute)
			require.EqualValues(t, jobs-1, r.stats().Acked)
			elapse(6 * 24 * time.Hour)
			requireOnlyPoisonIsDead(t, r.b)
			require.LessOrEqual(t, r.mostFailures(), 8) // with growth, a call can be two thirds of the one before: 50, 33, 22, ...
			require.Less(t, len(r.callsSoFar()), jobs/50+100)
			t.Log(len(r.callsSoFar()), "calls,", r.stats().Failed, "failures, at most", r.mostFailures(), "for a healthy job")
		})
	}
}

func TestPoisonIsAloneOnItsLastAttempt(t *testing.T) {
	for name, fail := range map[string]manyHandler{
		"error": fails, "timeout": untilEnd, "panic": func(context.Context, []job) error { panic("poison") },
	} {
		for _, retries := range []int{1, 2, 0} {
			t.Run(fmt.Sprint(name, retries), func(t *testing.T) {
				withRig(t, bourse.Queue{AckDeadline: time.Minute}, func(r *rig) {
					r.put(1, 40, bourse.Message{MaxRetries: retries})
					r.work(bourse.Many{Size: 32}, handlers(64), poisoned(fail))
					elapse(time.Hour)
					requireOnlyPoisonIsDead(t, r.b)
				})
			})
		}
	}
}

func TestFailedJobsHalveApartFromFreshOnes(t *testing.T) {
	withRig(t, bourse.Queue{MaxRetries: 5}, func(r *rig) {
		// The first call is far below Size, so halving Size would keep its jobs together.
		r.put(1, 8, plain)
		r.put(9, 10, bourse.Message{Delay: time.Minute + time.Second/2}) // they wait while the others come back
		r.work(bourse.Many{Size: 500, Wait: time.Minute}, handlers(500), func(ctx context.Context, jobs []job) error {
			if jobs[0].Args > 8 {
				return nil
			}
			_ = takes(ctx, time.Second)
			return errDown
		})
		elapse(time.Hour)
		largest := make([]int, 6)
		for _, c := range r.callsSoFar() {
			if c.failures > 0 {
				require.LessOrEqual(t, slices.Max(c.args), 8)
				require.Less(t, c.at, time.Minute+10*time.Second)
			}
			largest[c.failures] = max(largest[c.failures], len(c.args))
		}
		require.Equal(t, []int{8, 4, 2, 1, 1, 1}, largest)
		require.Equal(t, []uint64{2, 0}, []uint64{r.stats().Acked, r.stats().Released})
	})
}

func TestBacklogRecoversAfterAnOutage(t *testing.T) {
	jobs := testenv.Size(1000, 100_000)
	if invariant.Costly { // the assertions make a long queue too slow
		jobs = 1000
	}
	withRig(t, bourse.Queue{Retry: bourse.Backoff{Min: time.Hour}}, func(r *rig) {
		r.put(1, jobs, plain)
		const failures = 6
		many := bourse.Many{Size: 50, Wait: time.Minute}
		stop := r.workWith(func(context.Context, *bourse.Delivery) error { return errDown }, handlers(50))
		elapse((failures-1)*time.Hour + time.Minute)
		stop()
		elapse(time.Hour)
		r.start = time.Now()
		r.work(many, handlers(50), func(ctx context.Context, _ []job) error { return takes(ctx, 100*time.Millisecond) })
		elapse(time.Hour)
		require.EqualValues(t, jobs, r.stats().Acked)
		calls := r.callsSoFar()
		require.Equal(t, []int{1, failures}, []int{len(calls[0].args), calls[0].failures})
		require.Less(t, len(calls), jobs/50+250) // the Work's 50 handlers take 50 calls of one job, 25 of two, and so on
		took := calls[len(calls)-1].at
		require.Less(t, took, time.Duration(jobs/50)*100*time.Millisecond+many.Wait+5*time.Second)
		t.Log(jobs, "jobs in", len(calls), "calls and", took)
	})
}

func TestGrowthDoesNotShelterALaterPoisonJob(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		r.work(bourse.Many{Size: 32}, handlers(32), func(ctx context.Context, jobs []job) error {
			if jobs[0].Args > 100 && jobs[0].Failures < 8 { // an outage, after which the calls of this level grow
				return bourse.RetryAfter(errDown, time.Second)
			}
			return poisoned(fails)(ctx, jobs)
		})
		r.put(101, 200, plain)
		elapse(30 * time.Second)
		require.EqualValues(t, 100, r.stats().Acked)
		r.calls = nil
		r.put(1, 32, plain)
		elapse(time.Hour)
		requireOnlyPoisonIsDead(t, r.b)
		require.LessOrEqual(t, r.mostFailures(), 5)
	})
}

// The handler copies the disk as a kill would leave it, and the next broker starts from that copy.
func TestPoisonThatKillsTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(storage.MemFS)
		for crashes := 0; ; crashes++ {
			b, err := bourse.NewBroker(ctx, bourse.Options{Engine: brokertest.OnFS(t, fs)})
			require.NoError(t, err)
			if crashes == 0 {
				require.NoError(t, b.Declare(ctx, bourse.JobQueue("q")))
				require.NoError(t, b.PublishBatch(ctx, numbers(t, 1, testenv.Size(60, 2000), plain)))
			}
			killed := make(chan *storage.MemFS, 1)
			kill := sync.OnceFunc(func() { killed <- brokertest.Crashed(fs) })
			h := number.HandleMany(bourse.Many{Size: 25}, poisoned(func(ctx context.Context, jobs []job) error {
				kill()
				return untilEnd(ctx, jobs)
			}))
			w, err := b.StartWork(ctx, "q", h.Handler, handlers(50))
			require.NoError(t, err)
			select {
			case fs = <-killed:
				require.NoError(t, b.Close())
				<-w.Done()
				elapse(time.Second)
			case <-time.After(13 * time.Hour): // longer than the wait of a suspect
				require.Equal(t, bourse.JobQueue("q").MaxCrashes, crashes)
				requireOnlyPoisonIsDead(t, b)
				require.NoError(t, b.Shutdown(ctx))
				return
			}
		}
	})
}
