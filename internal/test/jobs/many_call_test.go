package jobs

// Goal: each job of a call has its own outcome and context, and harms no other. Method: the statuses of the jobs after one call.

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestOutcomes(t *testing.T) {
	own := errors.New("own")
	for _, c := range []struct {
		result    error
		rest      string
		inBackoff int
	}{
		{nil, "done", 2},
		{errDown, "waiting down", 4},
		{bourse.Reject(errDown), "dead down", 2},
		{bourse.RetryAfter(errDown, 0), "waiting down", 2},
	} {
		withRig(t, bourse.Queue{Retry: bourse.Backoff{Min: time.Hour}}, func(r *rig) {
			r.put(1, 9, plain)
			var kept []job
			r.work(bourse.Many{Size: 9}, handlers(9), func(ctx context.Context, jobs []job) error {
				kept = slices.Clone(jobs)
				slices.Reverse(jobs)
				var all sync.WaitGroup
				for _, j := range slices.DeleteFunc(jobs, func(j job) bool { return j.Args == 9 }) {
					all.Go(func() {
						switch j.Args {
						case 1:
							j.Fail(own)
							j.Fail(bourse.Reject(errDown))
						case 2:
							j.Fail(bourse.Reject(own))
						case 3:
							j.Fail(bourse.RetryAfter(own, 0))
						case 4:
							assert.NoError(t, j.SetResult([]byte("sent")))
							j.Succeed()
						case 5:
							j.Succeed()
							j.Fail(own)
						case 6:
							assert.NoError(t, j.Ack())
							j.Fail(own)
						case 7:
							assert.NoError(t, j.Reject("itself"))
						case 8:
							j.Fail(nil)
						}
					})
				}
				all.Wait()
				assert.NoError(t, r.b.Pause(ctx, "q"))
				return c.result
			})
			for _, j := range kept {
				j.Fail(bourse.Reject(nil))
			}
			r.requireStates("waiting own", "dead own", "waiting own", "done", "waiting own", "done", "dead itself", c.rest, c.rest)
			require.Equal(t, c.inBackoff, r.stats().Delayed)
			s, err := r.b.Status(ctx, "q", "4")
			require.NoError(t, err)
			require.Equal(t, "sent", string(s.Result))
		})
	}
}

func TestUndecodableJobIsRejectedAlone(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		ms := numbers(t, 1, 4, plain)
		ms[1].Body = nil
		require.NoError(t, r.b.PublishBatch(ctx, ms))
		r.work(bourse.Many{Size: 3}, handlers(4), nil)
		r.requireCalls("[1 3 4] at 0s")
		r.requireStates("done", "dead decode the body: unexpected end of JSON input", "done", "done")
	})
}

func TestPanicAndGoexit(t *testing.T) {
	for note, end := range map[string]func(){
		"panic: boom (here)":                func() { panic("boom") },
		"the handler called runtime.Goexit": runtime.Goexit,
	} {
		withRig(t, noRetry, func(r *rig) {
			r.work(bourse.Many{Size: 3}, handlers(3), func(_ context.Context, jobs []job) error {
				if jobs[0].Args == 1 {
					jobs[1].Succeed()
					end()
				}
				return nil
			})
			r.put(1, 6, plain)
			r.requireStates("dead "+note, "done", "dead "+note, "done", "done", "done")
			require.Equal(t, []int{1, 1}, []int{r.logged("level=ERROR"), r.logged("stack=")})
			require.Positive(t, r.logged("call_test.go"))
		})
	}
}

func TestMiddlewareRunsForEachJob(t *testing.T) {
	type idKey struct{}
	withRig(t, noRetry, func(r *rig) {
		var results sync.Map
		around := func(next bourse.Handler) bourse.Handler {
			return func(ctx context.Context, d *bourse.Delivery) error {
				ctx, cancel := context.WithCancel(context.WithValue(ctx, idKey{}, d.ID))
				defer cancel()
				if d.ID != "2" { // neither the first job nor the last one can end the call
					time.AfterFunc(time.Second, cancel)
				}
				if d.ID == "3" {
					assert.NoError(t, d.Ack()) // at most once, and still it must run
				}
				err := next(ctx, d)
				results.Store(d.ID, err)
				return err
			}
		}
		opts := bourse.WorkOptions{Concurrency: 3, Middleware: bourse.Chain(around)}
		r.work(bourse.Many{Size: 3}, opts, func(ctx context.Context, jobs []job) error {
			assert.Equal(t, []any{nil, "work"}, []any{ctx.Value(idKey{}), ctx.Value(workKey{})})
			for _, j := range jobs {
				assert.Equal(t, j.ID, j.Context().Value(idKey{}))
			}
			jobs[0].Fail(errDown)
			return takes(ctx, time.Minute)
		})
		for n := 1; n <= 3; n++ {
			r.put(n, n, plain)
		}
		elapse(time.Minute)
		r.requireCalls("[1 2 3] at 0s")
		r.requireStates("dead down", "done", "done")
		first, _ := results.Load("1")
		require.Equal(t, errDown, first)
	})
}

func TestOneAbortedJobDoesNotCancelTheCall(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		var inCall context.Context
		var jobs []job
		r.put(1, 2, plain)
		r.put(3, 3, bourse.Message{Delay: time.Second})
		r.work(bourse.Many{Size: 2}, handlers(2), func(ctx context.Context, js []job) error {
			if js[0].Args == 3 {
				return nil
			}
			inCall = ctx
			jobs = js
			return untilEnd(ctx, js)
		})
		require.NoError(t, r.b.Abort(ctx, "q", "1"))
		elapse(time.Minute)
		require.ErrorIs(t, context.Cause(jobs[0].Context()), bourse.ErrAborted)
		require.NoError(t, jobs[1].Context().Err())
		require.NoError(t, inCall.Err())
		r.requireCalls("[1 2] at 0s") // the aborted job keeps its handler

		require.NoError(t, r.b.Abort(ctx, "q", "2"))
		elapse(time.Second)
		require.ErrorIs(t, context.Cause(inCall), bourse.ErrAborted)
		r.requireStates("cancelled", "cancelled", "done")
	})
}

func TestJobThatEndsWhileItWaitsIsLeftOut(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		r.work(bourse.Many{Size: 4, Wait: time.Second}, handlers(4), nil)
		r.put(1, 3, plain)
		require.NoError(t, r.b.Abort(ctx, "q", "1"))
		for m, err := range r.b.Browse(ctx, "q", bourse.BrowseOptions{}) {
			require.NoError(t, err)
			if m.ID == "2" {
				require.NoError(t, r.b.Cancel(ctx, m.Locator))
			}
		}
		r.put(4, 4, plain)
		elapse(time.Second)
		r.requireCalls("[3 4] at 1s")

		r.put(5, 5, plain)
		require.NoError(t, r.b.Abort(ctx, "q", "5"))
		elapse(time.Hour)
		r.requireCalls("[3 4] at 1s") // no call is empty
	})
}

func TestDeadlineOfACall(t *testing.T) {
	each := func(f func(j job) error) func([]job) {
		return func(jobs []job) {
			for _, j := range jobs {
				assert.NoError(t, f(j))
			}
		}
	}
	for name, c := range map[string]struct {
		opts   bourse.WorkOptions
		second bourse.Message
		first  func(jobs []job)
		want   time.Duration
	}{
		"the ack deadline": {want: time.Minute},
		"the earliest":     {second: bourse.Message{Timeout: time.Second}, want: time.Second},
		"AutoExtend":       {opts: bourse.WorkOptions{AutoExtend: true, Timeout: 5 * time.Minute}, want: 5 * time.Minute},
		"Extend":           {first: each(func(j job) error { return j.Extend(time.Duration(j.Args) * time.Hour) }), want: time.Hour},
		"an acked job has none": {
			opts:  bourse.WorkOptions{AutoExtend: true, Timeout: 5 * time.Minute},
			first: func(jobs []job) { assert.NoError(t, jobs[0].Ack()) },
			want:  5 * time.Minute,
		},
		"all are acked": {second: bourse.Message{Timeout: time.Second}, first: each(job.Ack), want: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, bourse.Queue{AckDeadline: time.Minute, MaxRetries: bourse.NoRetry}, func(r *rig) {
				r.put(1, 1, plain)
				r.put(2, 2, c.second)
				c.opts.Concurrency = 2
				got := make(chan []any, 1)
				r.work(bourse.Many{Size: 2}, c.opts, func(ctx context.Context, jobs []job) error {
					if c.first != nil {
						c.first(jobs)
					}
					deadline, _ := ctx.Deadline()
					err := untilEnd(ctx, jobs)
					got <- []any{deadline.Sub(r.start), time.Since(r.start), err}
					return err
				})
				require.Equal(t, []any{c.want, c.want, context.DeadlineExceeded}, <-got)
			})
		})
	}
}

func TestErrorAfterAStopIsNoFailure(t *testing.T) {
	withRig(t, noRetry, func(r *rig) {
		r.put(1, 3, plain)
		stop := r.work(bourse.Many{Size: 3}, handlers(3), func(ctx context.Context, jobs []job) error {
			jobs[0].Succeed()
			<-ctx.Done()
			return errDown
		})
		stop()
		require.Equal(t, 10*time.Second, time.Since(r.start), "the grace period")
		r.requireStates("done", "waiting", "waiting")
	})
}

func TestLostQueueEndsRunningAndWaitingJobs(t *testing.T) {
	withRig(t, bourse.Queue{}, func(r *rig) {
		r.put(1, 3, plain)
		causes := make(chan error, 2)
		h := number.HandleMany(bourse.Many{Size: 2, Wait: time.Minute}, func(ctx context.Context, _ []job) error {
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return ctx.Err()
		})
		w, err := r.b.StartWork(ctx, "q", h.Handler, handlers(4))
		require.NoError(t, err)
		elapse(0)
		require.NoError(t, r.b.Delete(ctx, bourse.Queue{Name: "q"}))
		require.ErrorIs(t, w.Wait(ctx), bourse.ErrQueueGone)
		require.ErrorIs(t, <-causes, bourse.ErrQueueGone)
		require.Empty(t, causes)
		require.Zero(t, time.Since(r.start))
	})
}
