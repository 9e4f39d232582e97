package jobs

// Goal: a history stays within its limits, is trimmed to make room for publishes, and never costs a live job.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// host is a broker on a simulated disk, in a bubble.
type host struct {
	*testing.T
	*bourse.Broker
	ctx  context.Context
	fs   *storage.MemFS
	opts bourse.Options
}

const minFree = 4 << 20

func withHost(t *testing.T, opts bourse.Options, f func(h *host), ds ...bourse.Declaration) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{T: t, ctx: t.Context(), fs: new(storage.MemFS), opts: opts}
		h.open()
		defer func() { _ = h.Close() }()
		h.ok(h.Declare(h.ctx, ds...))
		f(h)
	})
}

func (h *host) ok(err error) {
	h.Helper()
	require.NoError(h, err)
}

func (h *host) open() {
	h.Helper()
	var err error
	h.opts.Engine, err = bourse.NewLocalEngine("data", bourse.LocalOptions{FS: h.fs, SegmentBytes: 256 << 10, MinFreeDisk: minFree})
	h.ok(err)
	h.opts.Compression = bourse.CompressOff
	h.Broker, err = bourse.NewBroker(h.ctx, brokertest.Defaults(h.opts))
	h.ok(err)
}

func (h *host) kill() {
	synctest.Wait()
	h.fs = brokertest.Crashed(h.fs)
	h.ok(h.Close())
}

func (h *host) work(opts bourse.WorkOptions, durableHandler bourse.Handler) {
	brokertest.StartQueues(h.T, h.Broker, map[string]int{"q": 1}, durableHandler, opts)
}

// take enqueues a job, and returns its delivery.
func (h *host) take(queue, id, body string) *bourse.Delivery {
	h.Helper()
	_, err := h.Enqueue(h.ctx, queue, bourse.Message{ID: id, Body: []byte(body)})
	h.ok(err)
	d, err := h.Get(h.ctx, queue)
	h.ok(err)
	return d
}

func (h *host) finish(queue string, n, bytes int) {
	h.Helper()
	for i := range n {
		h.ok(h.take(queue, fmt.Sprint(i), strings.Repeat("b", bytes)).Ack())
	}
	synctest.Wait()
}

func (h *host) job(id string) bourse.JobRecord {
	h.Helper()
	j, err := h.Job(h.ctx, "", id)
	h.ok(err)
	return j
}

func (h *host) all(q bourse.JobQuery) (jobs []bourse.JobRecord) {
	h.Helper()
	for {
		page, err := h.Jobs(h.ctx, q)
		h.ok(err)
		jobs = append(jobs, page.Jobs...)
		if page.Next == "" {
			return jobs
		}
		q.After = page.Next
	}
}

func (h *host) done(queues ...string) (ids []string) {
	for _, j := range h.all(bourse.JobQuery{Queues: queues, States: []bourse.JobState{bourse.JobDone}}) {
		ids = append(ids, j.ID)
	}
	return ids
}

func (h *host) references() int64 {
	brokertest.Elapse(time.Second)
	return inspect.Stats(h, h.Broker).Storage.References
}

func TestHistoryEndsByAgeAndSize(t *testing.T) {
	q := bourse.Queue{Name: "q", History: bourse.History{Window: time.Hour, MaxBytes: 600 << 10}}
	withHost(t, bourse.Options{}, func(h *host) {
		h.finish("q", 1000, 1000)
		kept := h.done()
		require.InDelta(h, 565, len(kept), 10)
		require.Equal(h, []string{"999", fmt.Sprint(1000 - len(kept))}, []string{kept[0], kept[len(kept)-1]})
		h.finish("q", 1, 700<<10)
		require.Equal(h, kept, h.done(), "a job above the limit pushes out no other")
		require.EqualValues(h, len(kept), h.references())
		h.kill()
		h.open()
		require.Equal(h, kept, h.done())
		require.Zero(h, brokertest.Stats(h, h.Broker, "q").Ready, "history is never redelivered")
		brokertest.Elapse(time.Hour)
		require.Empty(h, h.done())
		brokertest.Elapse(5 * time.Minute)
		require.Zero(h, h.references())
	}, q)
}

func TestNoHistoryErasesIt(t *testing.T) {
	q := bourse.JobQueue("q")
	require.Equal(t, bourse.History{Window: 7 * 24 * time.Hour, MaxBytes: 64 << 20}, q.History)
	withHost(t, bourse.Options{}, func(h *host) {
		h.finish("q", 3, 10)
		q.History.Window = bourse.NoHistory
		_, err := h.Reconcile(h.ctx, bourse.ReconcileOptions{}, q)
		h.ok(err)
		h.finish("q", 3, 10)
		require.Zero(h, h.references())
	}, q)
}

func TestInvalidHistories(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		for want, q := range map[string]bourse.Queue{
			"want 1s":       {History: bourse.History{Window: 30}},
			"to NoHistory":  {History: bourse.History{MaxBytes: 1 << 20}},
			"is 64, want":   {History: bourse.History{Window: time.Hour, MaxBytes: 64}},
			"has no log on": {History: bourse.History{Window: time.Hour}, Transient: true},
		} {
			q.Name = "other"
			require.ErrorContains(h, h.Declare(h.ctx, q), want)
		}
		transient := bourse.JobQueue("transient")
		transient.Transient = true
		h.ok(h.Declare(h.ctx, transient))
		h.finish("transient", 1, 1)
		require.Empty(h, h.done())
	}, bourse.JobQueue("q"))
}

func TestHistoriesAreMergedByTime(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		var want []string
		begin := time.Now()
		for i := range 700 {
			want = slices.Insert(want, 0, fmt.Sprint(i))
			h.ok(h.take([]string{"a", "a", "b"}[i%3], want[0], "").Ack())
			brokertest.Elapse(time.Second)
		}
		require.Equal(h, want, h.done())
		some := h.all(bourse.JobQuery{Since: begin.Add(10 * time.Second), Until: begin.Add(12 * time.Second)})
		require.Equal(h, []string{"11", "10"}, []string{some[0].ID, some[len(some)-1].ID})

		cancelled, cancel := context.WithCancel(h.ctx)
		cancel()
		_, err := h.Jobs(cancelled, bourse.JobQuery{})
		require.ErrorIs(h, err, context.Canceled)
		for _, q := range []bourse.JobQuery{{After: "x"}, {Limit: -1}, {Limit: 1001}, {States: []bourse.JobState{"ready"}}} {
			_, err := h.Jobs(h.ctx, q)
			require.ErrorIs(h, err, bourse.ErrInvalid)
		}
	}, bourse.JobQueue("a"), bourse.JobQueue("b"))
}

// Each new leader of a queue may correct the time of day a little, also between the requests of one call.
func TestASearchGoesOnWhereItWasAfterTheClockIsSet(t *testing.T) {
	for _, by := range []time.Duration{50 * time.Millisecond, time.Hour, -time.Hour} {
		clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
		withHost(t, bourse.Options{Clock: clock}, func(h *host) {
			h.finish("q", 600, 0) // several blocks
			want := h.done()
			var got []string
			for q := (bourse.JobQuery{Limit: 100}); len(got) < len(want); {
				page, err := h.Jobs(h.ctx, q)
				h.ok(err)
				require.NotEmpty(h, page.Jobs, "after %d jobs, with the clock set by %v", len(got), by)
				for _, j := range page.Jobs {
					got = append(got, j.ID)
				}
				q.After = page.Next
				clock.Set(clock.Now().Add(by))
				h.ok(h.take("other", "", "").Ack()) // a command tells the machine the time of day
			}
			require.Equal(h, want, got, "with the clock set by %v", by)
		}, bourse.JobQueue("q"), bourse.Queue{Name: "other"})
	}
}

func TestAnEndlessJobKeepsItsFirstAndLatestAttempts(t *testing.T) {
	withHost(t, bourse.Options{}, func(h *host) {
		h.work(bourse.WorkOptions{}, func(_ context.Context, d *bourse.Delivery) error {
			return bourse.RetryAfter(fmt.Errorf("the mail server is down, %d", d.Failures+1), time.Hour)
		})
		h.ok(h.Publish(h.ctx, bourse.Message{RoutingKey: "q", ID: "j", MaxRetries: bourse.NoLimit}))
		brokertest.Elapse(99*time.Hour + time.Minute)
		attempts := h.job("j").Attempts
		require.Equal(h, []int{1, 5, 81, 100}, []int{attempts[0].Number, attempts[4].Number, attempts[5].Number, attempts[24].Number})
		require.Equal(h, "the mail server is down, 81", attempts[5].Error)
		for since, jobs := range map[time.Duration]int{0: 1, time.Minute: 0} {
			from := attempts[1].Ended.Add(since)
			require.Len(h, h.all(bourse.JobQuery{Since: from, Until: from.Add(time.Minute)}), jobs)
		}
		require.EqualValues(h, 1+25, h.references())
	}, bourse.JobQueue("q"))
}

func TestAnAttemptLastsAsLongAsItsHandler(t *testing.T) {
	for _, prefetch := range []int{0, 10} {
		withHost(t, bourse.Options{}, func(h *host) {
			begin := time.Now()
			brokertest.Send(h, h.Broker, "q", "", "", "")
			h.work(bourse.WorkOptions{Concurrency: 1, Prefetch: prefetch}, func(ctx context.Context, _ *bourse.Delivery) error {
				return brokertest.Takes(ctx, time.Minute)
			})
			brokertest.Elapse(time.Hour)
			a := h.all(bourse.JobQuery{})[0].Attempts[0]
			require.Equal(h, []time.Duration{2 * time.Minute, 3 * time.Minute}, []time.Duration{a.Began.Sub(begin), a.Ended.Sub(begin)})
		}, bourse.JobQueue("q"))
	}
}

func TestAttemptsThatNoHandlerHasEnded(t *testing.T) {
	q := bourse.Queue{Name: "q", History: bourse.History{Window: time.Hour}, MaxRetries: 1, DeadLetter: bourse.DeadLetter{Discard: true}}
	withHost(t, bourse.Options{}, func(h *host) {
		h.take("q", "j", "")
		require.Equal(h, "running", h.job("j").Attempts[0].Outcome)
		h.kill()
		h.open()
		brokertest.Next(h, brokertest.Consume(h.T, h.Broker, "q", 1))
		brokertest.Elapse(bourse.DefaultDeadline + time.Minute)
		j := h.job("j")
		require.Equal(h, []any{bourse.JobDead, true, "lost", "timed_out"},
			[]any{j.State, j.Finished, j.Attempts[0].Outcome, j.Attempts[1].Outcome})
	}, q)
}

func TestADeadLetterQueueWithAHistory(t *testing.T) {
	q := bourse.JobQueue("q")
	q.DeadLetter.RoutingKey = "dead"
	withHost(t, bourse.Options{}, func(h *host) {
		h.ok(h.Publish(h.ctx, bourse.Message{RoutingKey: "q", ID: "j", TTL: time.Second}))
		brokertest.Elapse(time.Minute)
		j, err := h.Job(h.ctx, "q", "j")
		require.Equal(h, bourse.JobDead, j.State, err)
		h.ok(h.Cancel(h.ctx, j.Locator))
		h.ok(h.EraseJob(h.ctx, "q", "j"))
		require.Zero(h, h.references())
	}, q, bourse.JobQueue("dead"))
}

func TestHistoryIsTrimmedForABacklogOnDisk(t *testing.T) {
	testenv.NotQuick(t)
	const capacity, body = 24 << 20, 32 << 10
	for _, suddenly := range []bool{false, true} {
		withHost(t, bourse.Options{}, func(h *host) {
			if !suddenly {
				h.fs.SetCapacity(capacity)
			}
			h.finish("q", capacity/body*9/10, body)
			require.NotEmpty(h, h.done())
			if suddenly { // as if another program had filled the disk while the broker was down
				h.ok(h.Close())
				h.fs.SetCapacity(h.fs.Used() + minFree/2)
				h.open()
			}
			stored := len(brokertest.FillUp(h.T, h.Broker, 0)) * 4000
			require.Greater(h, stored, capacity/2, "suddenly: %v", suddenly)
			synctest.Wait()
			require.Empty(h, h.done())
			_ = h.Compact(h.ctx) // it may lack space for its last copies
			require.Less(h, len(brokertest.FillUp(h.T, h.Broker, stored/4000))*4000, 1<<20, "its space was free before the refusal")
		}, bourse.JobQueue("q"))
	}
}

func skipIfCostly(t *testing.T) {
	if invariant.Costly {
		t.Skip("thousands of jobs, walked after each command")
	}
}

func TestHistoryIsTrimmedInMemory(t *testing.T) {
	testenv.NotQuick(t)
	skipIfCostly(t)
	withHost(t, bourse.Options{MemoryLimit: 8 << 20}, func(h *host) {
		h.finish("quiet", 3, 1)
		h.work(bourse.WorkOptions{Prefetch: 500}, func(context.Context, *bourse.Delivery) error { return nil })
		brokertest.Backlog(h.T, h.Broker, 100_000, bourse.Message{}, "q")
		require.InDelta(h, 45_000, h.references(), 25_000, "an eighth of the limit")
		require.Len(h, h.done("quiet"), 3)

		blocked, cancel := context.WithTimeout(h.ctx, time.Minute)
		defer cancel()
		var err error
		for err == nil {
			err = h.Publish(blocked, bourse.Message{RoutingKey: "quiet", Delay: time.Hour, TTL: 2 * time.Hour})
		}
		require.ErrorIs(h, err, bourse.ErrMemoryFull)
		require.Empty(h, h.done())
	}, bourse.JobQueue("q"), bourse.JobQueue("quiet"))
}

func TestAllHistoriesHaveOneBound(t *testing.T) {
	const queues, jobs, body = 40, 7, 8 << 20
	ds := []bourse.Declaration{bourse.Exchange{Name: "all", Kind: bourse.Fanout}}
	for i := range queues {
		ds = append(ds, bourse.JobQueue(fmt.Sprint(i)), bourse.Binding{Exchange: "all", Queue: fmt.Sprint(i)})
	}
	withHost(t, bourse.Options{}, func(h *host) {
		for seq := range uint64(jobs) {
			h.ok(h.Publish(h.ctx, bourse.Message{Exchange: "all", Body: make([]byte, body)}))
			for i := range queues {
				h.ok(h.Cancel(h.ctx, bourse.Locator{Queue: fmt.Sprint(i), Seq: seq + 1}))
			}
		}
		require.InDelta(h, 768<<20, h.references()*body, 256<<20)
	}, ds...)
}

// corrupt flips two bits in each text, since one would be mended.
func (h *host) corrupt(texts ...string) {
	for _, text := range texts {
		brokertest.Flip(h.T, h.fs, text[:len(text)/2])
		brokertest.Flip(h.T, h.fs, text[len(text)/2:])
	}
}

func (h *host) repair() bourse.RepairReport {
	report, err := backend.RepairOn(h.ctx, h.fs, func() storage.FS { return brokertest.Crashed(h.fs) }, "data")
	h.ok(err)
	return report.(bourse.RepairReport)
}

func TestCorruptHistoryCostsNoLiveJob(t *testing.T) {
	const arguments, failure = "the arguments of a finished job", "what went wrong in the first attempt"
	for _, repairs := range []bool{false, true} {
		withHost(t, bourse.Options{}, func(h *host) {
			h.ok(h.take("q", "corrupt", arguments).Ack())
			h.finish("q", 1, 1)
			h.work(bourse.WorkOptions{}, func(context.Context, *bourse.Delivery) error {
				return bourse.RetryAfter(errors.New(failure), time.Hour)
			})
			h.ok(h.Publish(h.ctx, bourse.Message{RoutingKey: "q", ID: "live"}))
			synctest.Wait()
			h.ok(h.Close())
			h.corrupt(arguments, failure)
			if repairs {
				require.Equal(h, 1, h.repair().Messages)
			}
			h.open()
			page, err := h.Jobs(h.ctx, bourse.JobQuery{})
			h.ok(err)
			require.Equal(h, []any{2, repairs}, []any{len(page.Jobs), page.Unreadable == 0})

			h.work(bourse.WorkOptions{}, func(context.Context, *bourse.Delivery) error { return bourse.Reject(errors.New("no")) })
			brokertest.Elapse(2 * time.Hour)
			j := h.job("live")
			require.Equal(h, bourse.ParkingQueue, j.Queue)
			require.Contains(h, j.Attempts[0].Error, "no longer available")
			if !repairs {
				require.ErrorContains(h, h.Backup(h.ctx, io.Discard), "take the backup again")
			}
			h.ok(h.Backup(h.ctx, io.Discard))
		}, bourse.JobQueue("q"))
	}
}

func TestADeadLetterIsFoundInTheQueueThatItsKeyNames(t *testing.T) {
	source := bourse.JobQueue("source")
	source.DeadLetter = bourse.DeadLetter{DefaultExchange: true}
	withHost(t, bourse.Options{}, func(h *host) {
		h.ok(h.Publish(h.ctx, bourse.Message{Exchange: "x", RoutingKey: "target", ID: "dead"}))
		h.ok(h.Publish(h.ctx, bourse.Message{RoutingKey: "target", ID: "other"}))
		d, err := h.Get(h.ctx, "source")
		h.ok(err)
		h.ok(d.Reject("no"))
		sub, err := h.Subscribe(h.ctx, "target", bourse.SubscribeOptions{})
		h.ok(err)
		for range 2 {
			_, err := sub.Next(h.ctx)
			h.ok(err)
		}
		h.ok(sub.Close())

		page, err := h.Jobs(h.ctx, bourse.JobQuery{Queues: []string{"source"}})
		h.ok(err)
		require.Len(h.T, page.Jobs, 1)
		require.Equal(h.T, bourse.JobDead, page.Jobs[0].State)
		h.ok(h.EraseJob(h.ctx, "source", "dead"))
	}, source, bourse.Queue{Name: "target"}, bourse.Exchange{Name: "x"},
		bourse.Binding{Exchange: "x", Queue: "source", Key: "target"})
}
