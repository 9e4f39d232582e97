package jobs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
)

var (
	jobs = bourse.JobQueue("q")
)

func hourly() bourse.Queue {
	return bourse.Queue{Name: "q", Retry: bourse.Backoff{Pauses: []time.Duration{time.Hour}}}
}

func TestFailingQueue(t *testing.T) {
	sharded := jobs
	sharded.Shards = 2
	for name, c := range map[string]struct {
		queue     bourse.Queue
		transient bool
	}{"backoff": {queue: jobs}, "long backoff": {queue: hourly()}, "shards": {queue: sharded}, "overlay": {jobs, true}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, c.queue, func(f *fixture) {
				var broken atomic.Bool
				_, err := f.b.StartWork(f.Context(), "q", func(context.Context, *bourse.Delivery) error {
					if broken.Load() {
						return errors.New("wrong password")
					}
					return nil
				}, bourse.WorkOptions{})
				require.NoError(f, err)
				m := bourse.Message{Transient: c.transient}
				f.send(50, m)
				broken.Store(true)
				f.send(20, m)
				elapse(3*time.Minute + time.Second)
				require.Contains(f, f.logged("WARN", "jobs_failing")[0], `err="wrong password"`, "before any call of Stats")

				elapse(48 * time.Minute)
				p := f.problem("jobs_failing")
				require.Equal(f, "wrong password", p.Detail)
				require.Equal(f, 20, p.Count)
				require.Equal(f, 51*time.Minute+time.Second, p.Age)
				require.Equal(f, 20, f.stats().Retrying)
				require.Len(f, f.logged("WARN", "jobs_failing"), max(c.queue.Shards, 1))

				broken.Store(false)
				f.send(10, m)
				elapse(2 * time.Minute)
				require.Len(f, f.logged("INFO", "jobs_failing"), max(c.queue.Shards, 1))
				f.healthy()
			})
		})
	}
}

func TestQueueThatRejectsEverything(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		reject := func(context.Context, *bourse.Delivery) error { return bourse.Reject(errors.New("no such user")) }
		_, err := f.b.StartWork(f.Context(), "q", reject, bourse.WorkOptions{})
		require.NoError(f, err)
		f.send(5, bourse.Message{})
		elapse(3*time.Minute + time.Second)
		require.Contains(f, f.logged("WARN", "jobs_failing")[0], "count=1", "a lower bound")
	})
}

func TestFailingQueueAfterRestart(t *testing.T) {
	withFixture(t, hourly(), func(f *fixture) {
		_, stop := f.consume(nackIf(isBad))
		f.send(20, good)
		f.send(5, bad)
		stop()
		elapse(10 * time.Minute)
		f.restart()
		require.Equal(f, 5, f.problem("jobs_failing").Count)
		require.Equal(f, 5, f.stats().Retrying)
		elapse(time.Second)
		require.Len(f, f.logged("WARN", "jobs_failing"), 2)

		_, err := f.b.Purge(f.Context(), "q")
		require.NoError(f, err)
		require.Zero(f, f.stats().Retrying)
		elapse(4 * time.Minute)
		f.healthy()
	})
}

func TestFailingQueueAfterManySuccesses(t *testing.T) {
	withFixture(t, hourly(), func(f *fixture) {
		f.consume(nackIf(isBad))
		f.send(1, bad)
		f.send(100, good)
		f.send(5, bad) // within the same minute
		elapse(2 * time.Minute)
		require.Equal(f, 6, f.problem("jobs_failing").Count)
	})
}

func TestFailingQueueWithSomeSuccesses(t *testing.T) {
	withFixture(t, hourly(), func(f *fixture) {
		f.consume(nackIf(isBad))
		for passed := time.Duration(0); passed < 6*time.Minute; passed += 10 * time.Second {
			f.send(1, good)
			f.send(6, bad)
			f.send(1, good)
			if passed >= 2*time.Minute {
				require.Equal(f, passed, f.problem("jobs_failing").Age)
			}
			elapse(10 * time.Second)
		}
	})
}

func TestOnlyJobFails(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		f.consume(nackIf(isBad))
		f.send(1, good)
		elapse(24 * time.Hour)
		f.send(1, bad)
		elapse(2 * time.Minute)
		f.problem("jobs_failing")
	})
}

func TestNoFalseAlarm(t *testing.T) {
	idle := func() {}
	for name, test := range map[string]func(f *fixture){
		"one bad job after many good ones": func(f *fixture) {
			f.consume(nackIf(isBad))
			f.send(20, good)
			f.send(1, bad)
			f.staysHealthy(20*time.Minute, idle)
		},
		"a few bad jobs among good ones, and a restart": func(f *fixture) {
			_, stop := f.consume(nackIf(isBad))
			for range 4 {
				f.send(1, bad)
				f.send(5, good)
			}
			f.staysHealthy(10*time.Minute, idle)
			stop()
			f.restart()
			f.staysHealthy(5*time.Minute, idle)
		},
		"every job needs one retry": func(f *fixture) {
			f.consume(nackIf(func(d *bourse.Delivery) bool { return d.Failures == 0 }))
			f.staysHealthy(5*time.Minute, func() { f.send(3, good) })
		},
		"a short outage of two workers": func(f *fixture) {
			end := time.Now().Add(25 * time.Second)
			for range 2 {
				f.consume(nackIf(func(*bourse.Delivery) bool { return time.Now().Before(end) }))
			}
			f.send(10, bourse.Message{})
			f.send(3, bourse.Message{GroupID: "g"})
			f.staysHealthy(6*time.Minute, idle)
		},
		"an outage of 100 seconds": func(f *fixture) {
			end := time.Now().Add(100 * time.Second)
			f.consume(nackIf(func(*bourse.Delivery) bool { return time.Now().Before(end) }))
			f.staysHealthy(5*time.Minute, func() { f.send(3, good) })
		},
		"one bad job soon after an outage": func(f *fixture) {
			f.consume(func(d *bourse.Delivery) error {
				if isBad(d) {
					return d.NackAfter(time.Hour)
				}
				return d.Ack()
			})
			f.send(5, bad)
			elapse(80 * time.Second)
			f.send(1, bad)
			f.staysHealthy(30*time.Second, func() { f.send(5, good) })
			f.send(1, bad)
			f.staysHealthy(5*time.Minute, idle)
		},
		"a snooze of five minutes": func(f *fixture) {
			f.consume(func(d *bourse.Delivery) error { return d.Release(5 * time.Minute) })
			f.send(2, bourse.Message{GroupID: "g"})
			f.staysHealthy(80*time.Minute, idle)
			require.Zero(f, f.stats().Retrying)
		},
		"a durable job that wakes up often": func(f *fixture) {
			kind := bourse.Kind[int]{Name: "poll", Queue: "q"}
			poll := durable.Handler(func(ctx context.Context, r *durable.Run, n int) error {
				for i := range n {
					if err := durable.Sleep(ctx, r, fmt.Sprint(i), 9*time.Second); err != nil {
						return err
					}
				}
				return nil
			})
			_, err := f.b.StartWork(f.Context(), "q", bourse.Mux(kind.Handle(poll)), bourse.WorkOptions{})
			require.NoError(f, err)
			_, err = kind.Enqueue(f.Context(), f.b, 40)
			require.NoError(f, err)
			f.staysHealthy(4*time.Minute, idle)
			require.Equal(f, 1, f.stats().Suspended)
			require.Zero(f, f.stats().Retrying)
		},
		"quick retries in a group with a backlog": func(f *fixture) {
			f.send(40, bourse.Message{GroupID: "g"})
			elapse(10 * time.Minute)
			f.consume(func(d *bourse.Delivery) error {
				if d.Failures == 0 {
					return d.NackAfter(11 * time.Second)
				}
				return d.Ack()
			})
			f.staysHealthy(time.Minute, idle)
		},
	} {
		t.Run(name, func(t *testing.T) { withFixture(t, jobs, test) })
	}
}

func TestReturningJob(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		_, stop := f.consume(func(d *bourse.Delivery) error { return d.Release(30 * time.Second) })
		f.send(2, good)
		elapse(5*time.Minute - time.Second)
		p := f.problem("job_returning")
		require.Equal(f, 2, p.Count)
		require.Equal(f, "j1", p.Job)
		elapse(time.Minute)
		require.Contains(f, f.logged("WARN", "job_returning")[0], "id=j1")
		stop()
		f.consume((*bourse.Delivery).Ack)
		elapse(30 * time.Second)
		f.healthy()
	})
}

// A program that closes its subscription on an error gets the same message again and again. Those that it has only prefetched do not count.
func TestJobReturnsWithEachSubscription(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		f.send(5, good)
		for range 20 {
			sub, err := f.b.Subscribe(f.Context(), "q", bourse.SubscribeOptions{})
			require.NoError(f, err)
			brokertest.Next(f, sub)
			require.NoError(f, sub.Close())
			elapse(10 * time.Second)
		}
		p := f.problem("job_returning")
		require.Equal(f, 1, p.Count)
		require.Equal(f, "j1", p.Job)
		elapse(time.Minute)
		f.healthy()
	})
}

func TestBlockedGroup(t *testing.T) {
	for name, c := range map[string]struct {
		queue   bourse.Queue
		running time.Duration
	}{
		"backoff": {queue: jobs}, "long backoff": {queue: hourly()},
		"no backoff": {bourse.Queue{Name: "q", MaxRetries: bourse.NoLimit}, 7 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, c.queue, func(f *fixture) {
				f.consume(nackIf(func(d *bourse.Delivery) bool { return isBad(d) && brokertest.Takes(f.Context(), c.running) == nil }))
				f.send(5, good)
				f.send(1, bourse.Message{GroupID: "acme", Body: bad.Body})
				f.staysHealthy(10*time.Minute, func() {}) // nothing waits for it yet
				f.send(2, bourse.Message{GroupID: "acme"})
				elapse(3*time.Minute + time.Second)
				require.Contains(f, f.logged("WARN", "group_blocked")[0], "id=j6 group=acme")
				want := bourse.JobProblem{Reason: "group_blocked", Queue: "q", Job: "j6", Group: "acme", Count: 1, Age: 181 * time.Second}
				require.Equal(f, want, f.problem("group_blocked"))
				blocker, err := inspect.Find(f.Context(), f.b, "q", "j6")
				require.NoError(f, err)
				require.NoError(f, f.b.Cancel(f.Context(), blocker.Locator))
				elapse(10 * time.Second)
				f.healthy()
			})
		})
	}
}

func TestBlockedGroupAmongManyRetries(t *testing.T) {
	withFixture(t, hourly(), func(f *fixture) {
		f.consume(nackIf(isBad))
		for i := range 300 {
			f.send(1, bourse.Message{GroupID: fmt.Sprint("a", i), Body: bad.Body})
		}
		f.send(2, bourse.Message{GroupID: "z", Body: bad.Body})
		elapse(2 * time.Minute)
		require.Equal(f, "z", f.problem("group_blocked").Group)
	})
}

func TestCrashSuspect(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		f.send(1, good)
		for range 2 {
			f.healthy()
			sub, err := f.b.Subscribe(f.Context(), "q", bourse.SubscribeOptions{})
			require.NoError(f, err)
			brokertest.Next(f, sub)
			require.NoError(f, f.b.Declare(f.Context(), bourse.Queue{Name: fmt.Sprint("fsync", time.Now().UnixNano())}))
			elapse(time.Second)
			crashed := brokertest.Crashed(f.disk)
			require.NoError(f, f.b.Close())
			f.disk = crashed
			f.open()
			synctest.Wait()
		}
		p := f.problem("crash_suspect")
		require.Equal(f, "j1", p.Job)
		require.Equal(f, 1, p.Count)
		elapse(time.Second)
		require.Len(f, f.logged("WARN", "crash_suspect"), 1, "at once, since the process may not live for long")
		f.consume((*bourse.Delivery).Ack)
		elapse(time.Minute)
		f.healthy()
	})
}

func TestFailingWorker(t *testing.T) {
	for _, where := range []string{"here", "overlay", "client"} {
		t.Run(where, func(t *testing.T) {
			withFixture(t, jobs, func(f *fixture) {
				b, owner := f.b, ""
				if where == "client" {
					var err error
					b, err = remotetest.Through(f.b, bourse.Options{})
					require.NoError(f, err)
					defer b.Close()
					owner = "client test ("
				}
				_, stop := f.consume((*bourse.Delivery).Ack) // so that the overlay numbers the next consumers differently
				stop()
				var repaired atomic.Bool
				f.consume((*bourse.Delivery).Ack)
				id, _ := consume(f, b, "q", nackIf(func(*bourse.Delivery) bool { return !repaired.Load() }))
				m := bourse.Message{Transient: where == "overlay"}
				f.trickle(3*time.Minute, 3*time.Second, m)
				worker := f.problem("worker_failing").Worker
				require.True(f, strings.HasPrefix(worker, "consumer "+id+" of "+owner), worker)
				require.Contains(f, worker, fmt.Sprint("PID ", os.Getpid()))
				require.Contains(f, f.logged("WARN", "worker_failing")[0], worker)
				repaired.Store(true)
				f.trickle(30*time.Second, 3*time.Second, m)
				f.healthy()
			})
		})
	}
}

func TestNoWorkerIsBlamedIfAllFail(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		f.consume(nackIf(isBad))
		f.consume(nackIf(isBad))
		f.send(10, good)
		f.trickle(3*time.Minute, 10*time.Second, bad)
		f.problem("jobs_failing")
		require.Empty(f, f.logged("WARN", "worker_failing"))
	})
}

// In each case one worker has a run of failures, and then the other one acks.
func TestNoWorkerIsBlamedForJobsThatFailEverywhere(t *testing.T) {
	rejectBad := func(d *bourse.Delivery) error {
		if isBad(d) {
			return d.Reject("bad")
		}
		return d.Ack()
	}
	for name, c := range map[string]struct {
		queue  bourse.Queue
		settle func(*bourse.Delivery) error
		bad    int
	}{
		"retries of one job": {bourse.Queue{Name: "q", MaxRetries: 15}, nackIf(isBad), 1},
		"many jobs":          {jobs, nackIf(isBad), 12},
		"long backoff":       {hourly(), nackIf(isBad), 12},
		"rejected":           {jobs, rejectBad, 12},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, c.queue, func(f *fixture) {
				f.consume(c.settle)
				f.consume(c.settle)
				f.trickle(time.Duration(c.bad)*15*time.Second, 15*time.Second, bad)
				elapse(15 * time.Second)
				f.send(1, good)
				elapse(3 * time.Minute)
				require.Empty(f, f.logged("WARN", "worker_failing"))
			})
		})
	}
}

func TestNoWorkerIsBlamedForABurstOfBadJobs(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		f.consume(func(d *bourse.Delivery) error { return d.Reject("bad") })
		f.trickle(6*time.Second, time.Second, bad)
		f.consume((*bourse.Delivery).Ack)
		f.send(1, good)
		elapse(3 * time.Minute)
		require.EqualValues(f, 1, f.stats().Acked)
		require.Empty(f, f.logged("WARN", "worker_failing"))

		f.trickle(2*time.Minute, 3*time.Second, good)
		f.problem("worker_failing") // it rejects sound jobs too
	})
}

func TestNoWorkerIsBlamedAfterAnOutage(t *testing.T) {
	withFixture(t, bourse.Queue{Name: "q", Retry: bourse.Backoff{Pauses: []time.Duration{time.Minute}}}, func(f *fixture) {
		var over atomic.Bool
		f.consume(nackIf(func(*bourse.Delivery) bool { return !over.Load() }))
		f.consume(nackIf(func(*bourse.Delivery) bool { return !over.Load() }))
		f.trickle(48*time.Second, 4*time.Second, good)
		over.Store(true)
		elapse(3 * time.Minute)
		require.Zero(f, f.stats().Retrying)
		require.Empty(f, f.logged("WARN", "worker_failing"))
	})
}

func TestFailingWorkerAmongJobsThatFailEverywhere(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		f.consume(nackIf(isBad))
		id, _ := f.consume(func(d *bourse.Delivery) error { return d.Nack() })
		for range 8 {
			f.send(1, bad)
			f.trickle(time.Minute, time.Second, good)
		}
		blamed := f.logged("WARN", "worker_failing")
		require.NotEmpty(f, blamed)
		for _, line := range blamed {
			require.Contains(f, line, "consumer "+id)
		}
	})
}

// Goal: a broker in which nothing fails sets no timer for problems, and one whose problems have settled stops its timer.
func TestIdleBrokerStaysIdle(t *testing.T) {
	withFixture(t, jobs, func(f *fixture) {
		clock := brokertest.NewClock()
		q := bourse.Queue{Name: "q", Retry: bourse.Backoff{Pauses: []time.Duration{24 * time.Hour}}}
		b := brokertest.Open(f.T, bourse.Options{Clock: clock, Logger: f.logger()}, q)
		brokertest.Send(f, b, "q", "a", "b", "c", "d")
		settle := func(how func(*bourse.Delivery) error) {
			d, err := b.Get(f.Context(), "q")
			require.NoError(f, err)
			require.NoError(f, how(d))
			clock.Advance(0)
		}
		settle((*bourse.Delivery).Ack)
		require.False(f, brokertest.DueWithin(clock, 2*time.Minute))
		for range 3 {
			settle((*bourse.Delivery).Nack)
		}
		require.True(f, brokertest.DueWithin(clock, 2*time.Minute))
		clock.Advance(5 * time.Minute)
		require.Len(f, f.logged("WARN", "jobs_failing"), 1)
		require.False(f, brokertest.DueWithin(clock, 2*time.Minute))
	})
}
