package jobs

// Goal: a call has the right jobs, and starts at the right moment. Method: the jobs and the virtual time of each call are compared.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

const warning = "calls of HandleMany get fewer jobs"

func TestSizeOrWait(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		r.work(bourse.Many{Size: 3, Wait: time.Second}, handlers(9), nil)
		r.put(1, 3, plain)
		r.put(4, 4, plain)
		elapse(900 * time.Millisecond)
		r.put(5, 5, plain) // a later job does not restart the wait
		elapse(time.Hour)
		r.requireCalls("[1 2 3] at 0s", "[4 5] at 1s")
		require.EqualValues(t, 5, r.stats().Acked)
		require.Zero(t, r.logged("level="))
	})
}

func TestDefaultsAndNonsense(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		r.put(1, 101, plain)
		r.work(bourse.Many{}, handlers(200), nil)
		elapse(time.Second)
		r.requireSizes("100 at 0s", "1 at 50ms")
	})
	for field, bad := range map[string]func(){
		"Many.Size: -1":    func() { number.HandleMany(bourse.Many{Size: -1}, untilEnd) },
		"Many.Size: 65536": func() { number.HandleMany(bourse.Many{Size: bourse.MaxPrefetch + 1}, untilEnd) },
		"Many.Wait":        func() { number.HandleMany(bourse.Many{Wait: -1}, untilEnd) },
		"Handler":          func() { number.HandleMany(bourse.Many{}, nil) },
		"Kind.Name":        func() { bourse.Kind[int]{}.HandleMany(bourse.Many{}, untilEnd) },
	} {
		func() {
			defer func() { require.Contains(t, fmt.Sprint(recover()), field) }()
			bad()
		}()
	}
}

func TestConcurrencyBelowSize(t *testing.T) {
	for _, opts := range []bourse.WorkOptions{{}, {Concurrency: 2}, {Concurrency: 2, Prefetch: 6}, {Concurrency: 2, AutoPrefetch: true}} {
		withRig(t, bourse.Queue{}, func(r *rig) {
			r.put(1, 4, plain)
			r.work(bourse.Many{Size: 50, Wait: time.Minute}, opts, nil)
			if opts.Concurrency == 0 {
				r.requireCalls("[1] at 0s", "[2] at 0s", "[3] at 0s", "[4] at 0s")
			} else {
				r.requireCalls("[1 2] at 0s", "[3 4] at 0s")
			}
			require.Equal(t, []int{1, 1}, []int{r.logged(warning), r.logged("cure=WorkOptions.Concurrency")})
		})
	}
}

func TestAllHandlersWaitAcrossKinds(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		many, other := bourse.Many{Size: 3, Wait: time.Minute}, bourse.Kind[int]{Name: "other", Queue: "q"}
		r.workWith(bourse.Mux(number.HandleMany(many, r.recorded(nil)), other.HandleMany(many, r.recorded(nil))), handlers(3))
		r.put(1, 2, plain)
		r.requireCalls()
		_, err := other.Enqueue(ctx, r.b, 3)
		require.NoError(t, err)
		r.requireCalls("[1 2] at 0s", "[3] at 0s")
	})
}

func TestQueuesAndWorksShareNoCall(t *testing.T) {
	withRig(t, bourse.Queue{Shards: 3}, func(r *rig) {
		require.NoError(t, r.b.Declare(ctx, bourse.Queue{Name: "r"}, bourse.Queue{Name: "s"}))
		mux := bourse.Mux(number.HandleMany(bourse.Many{Size: 10, Wait: time.Second}, r.recorded(nil)))
		brokertest.StartQueues(t, r.b, map[string]int{"q": 1, "r": 1}, mux, handlers(20))
		brokertest.StartQueues(t, r.b, map[string]int{"s": 1}, mux, handlers(2))
		r.put(1, 6, plain)
		r.put(7, 9, bourse.Message{RoutingKey: "r"})
		r.put(10, 11, bourse.Message{RoutingKey: "s"})
		elapse(time.Second)
		r.requireSizes("6 at 1s", "3 at 1s", "2 at 0s")
	})
}

func TestByGroup(t *testing.T) {
	withRig(t, bourse.Queue{GroupConcurrency: bourse.NoLimit}, func(r *rig) {
		r.work(bourse.Many{Size: 3, Wait: time.Second, ByGroup: true}, handlers(9), nil)
		r.put(1, 2, bourse.Message{GroupID: "a"})
		r.put(3, 5, bourse.Message{GroupID: "b"})
		r.put(6, 7, plain)
		elapse(time.Second)
		r.requireCalls("[1 2] at 1s", "[3 4 5] at 0s", "[6 7] at 1s")
		require.Zero(t, r.logged(warning))
	})
}

func TestByGroupWithMoreGroupsThanHandlers(t *testing.T) {
	for _, c := range []struct{ groupConcurrency, jobsEach, ofWork, ofGroup int }{
		{bourse.NoLimit, 8, 1, 0}, {0, 8, 1, 1}, {0, 1, 0, 0},
	} {
		withRig(t, bourse.Queue{GroupConcurrency: c.groupConcurrency}, func(r *rig) {
			for group := range 30 {
				r.put(group*10, group*10+c.jobsEach-1, bourse.Message{GroupID: fmt.Sprint("tenant ", group)})
			}
			r.work(bourse.Many{Size: 8, Wait: time.Second, ByGroup: true}, handlers(16), func(ctx context.Context, _ []job) error {
				return takes(ctx, time.Millisecond)
			})
			elapse(time.Hour)
			require.Len(t, r.callsSoFar()[0].args, 1)
			require.Equal(t, []int{c.ofWork, c.ofGroup}, []int{r.logged("WorkOptions.Concurrency"), r.logged("Queue.GroupConcurrency")})
		})
	}
}

// A group stays taken until the call returns, even if its job has an outcome before.
func TestGroupConcurrencyAdmitsOneJobOfAGroup(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		r.put(1, 2, bourse.Message{GroupID: "a"})
		r.put(3, 4, bourse.Message{GroupID: "b"})
		r.work(bourse.Many{Size: 4, Wait: time.Second}, handlers(8), func(ctx context.Context, jobs []job) error {
			jobs[0].Succeed()
			return takes(ctx, time.Minute)
		})
		elapse(time.Hour)
		r.requireSizes("2 at 1s", "2 at 1m2s")
		require.Equal(t, []int{1, 3}, r.callsSoFar()[0].args)
		require.Equal(t, []int{1, 1}, []int{r.logged(warning), r.logged("cure=Queue.GroupConcurrency")})
	})
}

func TestLimitsOfTheQueueAreNamed(t *testing.T) {
	slow := bourse.Rate{Deliveries: 2, Per: time.Minute}
	for _, c := range []struct {
		q           bourse.Queue
		first, cure string
	}{
		{bourse.Queue{Concurrency: 2, GroupConcurrency: 9}, "2 at 0s", "limit=2 cure=Queue.Concurrency"},
		{bourse.Queue{Rate: slow, GroupConcurrency: 9}, "2 at 1s", "limit=2 cure=Queue.Rate"},
		{bourse.Queue{GroupRate: slow, GroupConcurrency: 9}, "2 at 1s", "limit=2 cure=Queue.GroupRate"},
		{bourse.Queue{GroupConcurrency: 2}, "2 at 1s", "limit=2 cure=Queue.GroupConcurrency"},
	} {
		withRig(t, c.q, func(r *rig) {
			r.put(1, 6, bourse.Message{GroupID: "a"})
			r.work(bourse.Many{Size: 5, Wait: time.Second, ByGroup: true}, handlers(5), nil)
			elapse(time.Hour)
			first := r.callsSoFar()[0]
			require.Equal(t, c.first, fmt.Sprint(len(first.args), " at ", first.at))
			require.Equal(t, []int{1, 1}, []int{r.logged(warning), r.logged(c.cure)}, c.cure)
		})
	}
	withRig(t, bourse.Queue{Concurrency: 2, Shards: 3}, func(r *rig) { // the limit applies to each shard
		r.put(1, 30, plain)
		r.work(bourse.Many{Size: 6, Wait: time.Second}, handlers(6), nil)
		require.Len(t, r.callsSoFar()[0].args, 6)
		require.Zero(t, r.logged(warning))
	})
}

func TestStopStartsTheCallAtOnce(t *testing.T) {
	for _, shutdown := range []bool{false, true} {
		withRig(t, bourse.Queue{}, func(r *rig) {
			stop := r.work(bourse.Many{Size: 5, Wait: time.Minute}, handlers(5), func(ctx context.Context, _ []job) error {
				return takes(ctx, time.Second)
			})
			r.put(1, 2, plain)
			if shutdown {
				require.NoError(t, r.b.Shutdown(ctx))
			} else {
				stop()
				r.requireStates("done", "done")
			}
			r.requireCalls("[1 2] at 0s")
			require.Equal(t, time.Second, time.Since(r.start))
		})
	}
}

func TestWaitingLeavesTheTimeoutToTheCall(t *testing.T) {
	const limit = 10 * time.Second
	hidden := func(next bourse.Handler) bourse.Handler {
		return func(ctx context.Context, d *bourse.Delivery) error { return next(context.WithoutCancel(ctx), d) }
	}
	for name, c := range map[string]struct {
		ackDeadline time.Duration
		opts        bourse.WorkOptions
		m           bourse.Message
	}{
		"AckDeadline":       {ackDeadline: limit},
		"a hidden deadline": {ackDeadline: limit, opts: bourse.WorkOptions{Middleware: bourse.Chain(hidden)}},
		"Work":              {opts: bourse.WorkOptions{Timeout: limit}},
		"AutoExtend":        {ackDeadline: time.Second, opts: bourse.WorkOptions{Timeout: limit, AutoExtend: true}},
		"middleware":        {opts: bourse.WorkOptions{Middleware: bourse.Chain(bourse.Timeout(limit))}},
		"Message":           {m: bourse.Message{Timeout: limit}},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, bourse.Queue{AckDeadline: c.ackDeadline}, func(r *rig) {
				c.opts.Concurrency = 5
				r.work(bourse.Many{Size: 5, Wait: time.Hour}, c.opts, func(ctx context.Context, _ []job) error {
					return takes(ctx, 8*time.Second)
				})
				r.put(1, 1, plain)
				r.put(2, 2, c.m)
				elapse(limit)
				r.requireCalls("[1 2] at 1s")
				r.requireStates("done", "done")
			})
		})
	}
}

func TestWithoutAWork(t *testing.T) {
	withRig(t, noRetry, func(r *rig) {
		h := number.HandleMany(bourse.Many{Wait: time.Hour}, r.recorded(func(_ context.Context, jobs []job) error {
			jobs[0].Fail(errDown)
			return nil
		})).Handler
		r.put(1, 2, plain)
		require.NoError(t, r.b.WorkOne(ctx, "q", h, handlers(100)))
		r.requireStates("dead down", "waiting")
		d, err := r.b.Get(ctx, "q")
		require.NoError(t, err)
		require.ErrorIs(t, h(ctx, d), errDown)
		require.ErrorIs(t, h(ctx, &bourse.Delivery{Message: bourse.Message{Body: []byte("3")}}), errDown)
		r.requireCalls("[1] at 0s", "[2] at 0s", "[3] at 0s")
		require.Zero(t, r.logged(warning))
	})
	built := job{Args: 1}
	built.Fail(errDown)
	built.Succeed()
	require.NoError(t, built.Context().Err())
}
