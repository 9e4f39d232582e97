package suites_test

// Goal: on a disk with slow fsyncs, a handler does not wait for the fsyncs of others, a confirm takes one fsync, and nothing is confirmed,
// delivered or shown before it is durable. Method: brokertest.SlowDisk in virtual time, where every wait is exact.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

const slowFsync = 2 * time.Millisecond

// slowRig is a broker on a slow disk. The queue "jobs" is for the handlers under test, and "other" for everyone else.
type slowRig struct {
	*bourse.Broker
	t    *testing.T
	ctx  context.Context
	disk *brokertest.SlowDisk
}

var slowQueues = []bourse.Declaration{
	bourse.Queue{Name: "jobs", Priorities: 2},
	bourse.Queue{Name: "other", Status: bourse.StatusMemory{Window: time.Hour}, Dedup: bourse.Dedup{Window: time.Hour}},
	bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block},
	bourse.Queue{Name: "memory", Transient: true},
	bourse.Queue{Name: "brief", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{RoutingKey: "memory"}},
}

// openOnDisk opens a broker whose segments are large enough that no test fills one. A rotation would wait for a mutex during an fsync, and
// virtual time stands still meanwhile.
func openOnDisk(t *testing.T, fs storage.FS, wrap func(bourse.Engine) bourse.Engine) *bourse.Broker {
	e, err := bourse.NewLocalEngine("d", bourse.LocalOptions{FS: fs, SegmentBytes: 1 << 20})
	require.NoError(t, err)
	if wrap != nil {
		e = wrap(e)
	}
	b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: e, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	return b
}

func onSlowDisk(t *testing.T, f func(r *slowRig)) { onWrappedSlowDisk(t, nil, f) }

func onWrappedSlowDisk(t *testing.T, wrap func(bourse.Engine) bourse.Engine, f func(r *slowRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &slowRig{t: t, ctx: t.Context(), disk: brokertest.NewSlowDisk()}
		r.Broker = openOnDisk(t, r.disk, wrap)
		defer func() {
			r.disk.Resume(nil)
			r.disk.SetLatency(0)
			brokertest.Elapse(time.Second)
			_ = r.Close() // Some tests make the log fail.
		}()
		require.NoError(t, r.Declare(r.ctx, slowQueues...))
		brokertest.Elapse(time.Second)
		f(r)
	})
}

// begin runs call in the background until it blocks or returns. The channel gets its result.
func begin(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }() // ends when the disk resumes
	synctest.Wait()
	return result
}

func (r *slowRig) publish(queue, id string) error {
	return r.Publish(r.ctx, bourse.Message{RoutingKey: queue, ID: id})
}

// take publishes a message and returns its delivery.
func (r *slowRig) take(queue string) *bourse.Delivery {
	require.NoError(r.t, r.publish(queue, "taken"))
	d, err := r.Get(r.ctx, queue)
	require.NoError(r.t, err)
	return d
}

// steppedWork is one handler that records each job as it starts, and ends it when it is told to.
type steppedWork struct {
	end chan struct{} // a value ends one job, and closing it all

	mu      sync.Mutex
	started []string
}

func (r *slowRig) work(queues ...string) *steppedWork {
	w := &steppedWork{end: make(chan struct{})}
	weights := map[string]int{}
	for _, queue := range queues {
		weights[queue] = 1
	}
	_, err := r.StartWorkQueues(r.ctx, weights, func(ctx context.Context, d *bourse.Delivery) error {
		w.mu.Lock()
		w.started = append(w.started, d.ID)
		w.mu.Unlock()
		select {
		case <-w.end:
		case <-ctx.Done():
		}
		return nil
	}, bourse.WorkOptions{})
	require.NoError(r.t, err)
	synctest.Wait()
	return w
}

func (w *steppedWork) jobs() []string {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.started)
}

// next ends the running job, and returns all that have started by the time the broker is at rest.
func (w *steppedWork) next() []string {
	w.end <- struct{}{}
	return w.jobs()
}

var slowKind = bourse.Kind[int]{Name: "step", Queue: "other"}

func (r *slowRig) startFlow() error {
	_, err := flow.Start(r.ctx, r.Broker, flow.Flow{ID: "f", Steps: []flow.Step{flow.NewStep("a", slowKind, 1)}})
	return err
}

// durableCalls are the frequent calls that wait for an fsync. Each prepares a call, and returns it.
var durableCalls = map[string]func(r *slowRig) func() error{
	"Publish": func(r *slowRig) func() error {
		return func() error { return r.publish("jobs", "new") }
	},
	"many callers of Publish": func(r *slowRig) func() error {
		return func() (err error) {
			var results []<-chan error
			for range 100 {
				result := make(chan error, 1)
				results = append(results, result)
				go func() { result <- r.publish("other", "") }() // ends when the disk resumes
			}
			for _, result := range results {
				err = errors.Join(err, <-result)
			}
			return err
		}
	},
	"PublishAtomic": func(r *slowRig) func() error {
		return func() error {
			return r.PublishAtomic(r.ctx, []bourse.Message{{RoutingKey: "other"}, {RoutingKey: "full"}})
		}
	},
	"a duplicate": func(r *slowRig) func() error {
		return func() error {
			r.PublishAsync(r.ctx, bourse.Message{RoutingKey: "other", ID: "twice"})
			return r.publish("other", "twice")
		}
	},
	"a publish that has waited for room": func(r *slowRig) func() error {
		require.NoError(r.t, r.publish("full", "first"))
		blocked := begin(func() error { return r.publish("full", "second") })
		return func() error {
			d, err := r.Get(r.ctx, "full")
			if err != nil {
				return err
			}
			return errors.Join(d.Ack(), <-blocked)
		}
	},
	"AckSync": func(r *slowRig) func() error {
		d := r.take("other")
		return func() error { return d.AckSync(r.ctx) }
	},
	"AckAndPublish": func(r *slowRig) func() error {
		d := r.take("other")
		return func() error { return d.AckAndPublish(r.ctx, bourse.Message{RoutingKey: "other"}) }
	},
	"SaveProgress": func(r *slowRig) func() error {
		d := r.take("other")
		return func() error { return d.SaveProgress(r.ctx, bourse.Progress{}) }
	},
	"Wait": func(r *slowRig) func() error {
		require.NoError(r.t, r.take("other").Ack())
		return func() error {
			_, err := r.Wait(r.ctx, "other", "taken")
			return err
		}
	},
	"a dead letter": func(r *slowRig) func() error {
		d := r.take("other")
		parked, err := r.Subscribe(r.ctx, bourse.ParkingQueue, bourse.SubscribeOptions{})
		require.NoError(r.t, err)
		return func() error {
			rejected := d.Reject("no")
			_, err := parked.Next(r.ctx)
			return errors.Join(rejected, err)
		}
	},
	"flow.Start": func(r *slowRig) func() error { return r.startFlow },
}

func TestHandlersGoOnDuringAnFsync(t *testing.T) {
	for name, prepare := range durableCalls {
		t.Run(name, func(t *testing.T) {
			onSlowDisk(t, func(r *slowRig) {
				brokertest.Backlog(r.t, r.Broker, 20, bourse.Message{}, "jobs")
				w := r.work("jobs")
				call := prepare(r)
				r.disk.Hang()
				result := begin(call)
				close(w.end)
				require.Len(r.t, w.jobs(), 20, "the durable jobs, and no other")
				require.Empty(r.t, result, "an early confirm")
				r.disk.Resume(nil)
				require.NoError(r.t, <-result)
			})
		})
	}
}

// A job that is not durable yet must not claim the handler while another queue has a backlog.
func TestAnUnsyncedJobHoldsUpNoOtherQueue(t *testing.T) {
	onSlowDisk(t, func(r *slowRig) {
		brokertest.Backlog(r.t, r.Broker, 20, bourse.Message{}, "jobs")
		brokertest.Backlog(r.t, r.Broker, 3, bourse.Message{}, "other")
		w := r.work("jobs", "other")
		r.disk.Hang()
		result := begin(func() error { return r.publish("other", "new") })
		close(w.end)
		require.Len(r.t, w.jobs(), 23)
		r.disk.Resume(nil)
		require.NoError(r.t, <-result)
		require.Equal(r.t, "new", w.jobs()[23])
	})
}

// observers are the ways to learn of the message "new". Each prepares a call that returns nil once it has seen the message.
var observers = map[string]func(r *slowRig) (queue string, see func() error){
	"Next":                               func(r *slowRig) (string, func() error) { return "other", r.subscribe("other") },
	"a dead letter in a transient queue": func(r *slowRig) (string, func() error) { return "brief", r.subscribe("memory") },
	"Next beside transient messages": func(r *slowRig) (string, func() error) {
		next := r.subscribe("jobs")
		require.NoError(r.t, r.Publish(r.ctx, bourse.Message{RoutingKey: "jobs", Transient: true}))
		require.NoError(r.t, next())
		return "jobs", next
	},
	"Work":                 func(r *slowRig) (string, func() error) { return "other", r.handle(0) },
	"Work with a prefetch": func(r *slowRig) (string, func() error) { return "other", r.handle(4) },
	"Get": func(r *slowRig) (string, func() error) {
		require.NoError(r.t, r.take("other").Ack()) // The first Get attaches a consumer.
		return "other", func() error { return errorOf(r.Get(r.ctx, "other")) }
	},
	"Status": func(r *slowRig) (string, func() error) {
		return "other", func() error { return errorOf(r.Status(r.ctx, "other", "new")) }
	},
	"Find": func(r *slowRig) (string, func() error) {
		return "jobs", func() error { return errorOf(inspect.Find(r.ctx, r, "jobs", "new")) }
	},
	"Browse": func(r *slowRig) (string, func() error) {
		return "jobs", func() error { return notEmpty(brokertest.Browse(r.Broker, "jobs")) }
	},
	"Arrivals": func(r *slowRig) (string, func() error) {
		before, err := r.Arrivals(r.ctx, "jobs", "", 10)
		require.NoError(r.t, err)
		return "jobs", func() error {
			after, err := r.Arrivals(r.ctx, "jobs", before.Next, 10)
			return notEmpty(after.Messages, err)
		}
	},
	"flow.Get": func(r *slowRig) (string, func() error) {
		return "", func() error { return errorOf(flow.Get(r.ctx, r.Broker, "f")) }
	},
	"flow.List": func(r *slowRig) (string, func() error) {
		return "", func() error {
			page, err := flow.List(r.ctx, r.Broker, flow.ListOptions{})
			return notEmpty(page.Flows, err)
		}
	},
	"the step of a flow": func(r *slowRig) (string, func() error) { return "", r.subscribe("other") },
}

func errorOf[T any](_ T, err error) error { return err }

func notEmpty[T any](all []T, err error) error {
	if err == nil && len(all) == 0 {
		return bourse.ErrNotFound
	}
	return err
}

func (r *slowRig) subscribe(queue string) (next func() error) {
	s, err := r.Subscribe(r.ctx, queue, bourse.SubscribeOptions{})
	require.NoError(r.t, err)
	return func() error { return errorOf(r.within(s.Next)) }
}

// within gives up after a second, for a message that will never come.
func (r *slowRig) within(next func(context.Context) (*bourse.Delivery, error)) (*bourse.Delivery, error) {
	ctx, cancel := context.WithTimeout(r.ctx, time.Second)
	defer cancel()
	return next(ctx)
}

// handle starts handlers for "other" and "jobs". next returns when one of them has a job.
func (r *slowRig) handle(prefetch int) (next func() error) {
	handled := make(chan *bourse.Delivery, 1)
	_, err := r.StartWorkQueues(r.ctx, map[string]int{"jobs": 1, "other": 1}, func(_ context.Context, d *bourse.Delivery) error {
		handled <- d
		return nil
	}, bourse.WorkOptions{Prefetch: prefetch})
	require.NoError(r.t, err)
	return func() error {
		return errorOf(r.within(func(ctx context.Context) (*bourse.Delivery, error) {
			select {
			case d := <-handled:
				return d, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}))
	}
}

func TestNothingIsSeenBeforeItsFsync(t *testing.T) {
	for name, prepare := range observers {
		for _, failure := range []error{nil, syscall.EIO} {
			t.Run(fmt.Sprint(name, ", failure ", failure), func(t *testing.T) {
				onSlowDisk(t, func(r *slowRig) {
					queue, see := prepare(r)
					store := r.startFlow
					if queue != "" {
						store = func() error { return r.publish(queue, "new") }
					}
					synctest.Wait()
					r.disk.Hang()
					stored := begin(store)
					seen := begin(see)
					require.Empty(r.t, stored, "an early confirm")
					require.Empty(r.t, seen, "an early delivery")
					r.disk.Resume(failure)
					if failure == nil {
						require.NoError(r.t, <-stored)
						require.NoError(r.t, <-seen)
						return
					}
					require.ErrorIs(r.t, <-stored, bourse.ErrUnknownOutcome)
					require.Error(r.t, <-seen)
					require.Error(r.t, see())
				})
			})
		}
	}
}

// An engine that wraps the local one hides from the broker which messages are durable, so nothing may be applied before its fsync.
func TestAWrappedEngineDeliversNothingEarly(t *testing.T) {
	onWrappedSlowDisk(t, func(e bourse.Engine) bourse.Engine { return wrappedEngine{e} }, func(r *slowRig) {
		next := r.subscribe("jobs")
		r.disk.Hang()
		stored := begin(func() error { return r.publish("jobs", "new") })
		seen := begin(next)
		require.Empty(r.t, seen, "an early delivery")
		r.disk.Resume(nil)
		require.NoError(r.t, errors.Join(<-stored, <-seen))
	})
}

type wrappedEngine struct{ bourse.Engine }

func (e wrappedEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.Engine.Open(ctx, logNumber, m)
	return struct{ logapi.Log }{log}, err
}

// A Get that gives up during the fsync must not keep the message from others.
func TestGetGivesUpDuringAnFsync(t *testing.T) {
	onSlowDisk(t, func(r *slowRig) {
		require.NoError(r.t, r.take("jobs").Ack())
		r.disk.Hang()
		stored := begin(func() error { return r.publish("jobs", "new") })
		_, err := r.within(func(ctx context.Context) (*bourse.Delivery, error) { return r.Get(ctx, "jobs") })
		require.ErrorIs(r.t, err, context.DeadlineExceeded)
		r.disk.Resume(nil)
		require.NoError(r.t, <-stored)
		d, err := r.Get(r.ctx, "jobs")
		require.NoError(r.t, err)
		require.Equal(r.t, "new", d.ID)
		require.Zero(r.t, d.Failures)
	})
}

// While an fsync hangs, a job stays in its queue until a handler is free, as it does at any other time.
func TestPromisesOfWorkHoldDuringAnFsync(t *testing.T) {
	onSlowDisk(t, func(r *slowRig) {
		require.NoError(r.t, r.publish("jobs", "first"))
		w := r.work("jobs")
		require.NoError(r.t, r.PublishBatch(r.ctx, []bourse.Message{
			{RoutingKey: "jobs", ID: "expires", TTL: time.Second}, {RoutingKey: "jobs", ID: "plain"}, {RoutingKey: "jobs", ID: "paused"},
			{RoutingKey: "jobs", ID: "urgent", Priority: 1},
		}))
		r.disk.Hang()
		stored := begin(func() error { return r.publish("jobs", "new") })
		require.Equal(r.t, []string{"first", "urgent"}, w.next())
		brokertest.Elapse(2 * time.Second)
		require.Equal(r.t, []string{"first", "urgent", "plain"}, w.next())

		killed := openOnDisk(r.t, brokertest.Crashed(r.disk.MemFS), nil)
		held, err := brokertest.Browse(killed, "jobs")
		require.NoError(r.t, errors.Join(err, killed.Close()))
		failures := map[string]int{}
		for _, m := range held {
			failures[m.Message.ID] = m.Failures
		}
		require.Equal(r.t, map[string]int{"plain": 1, "paused": 0, "new": 0}, failures)

		paused := begin(func() error { return r.Pause(r.ctx, "jobs") })
		require.Len(r.t, w.next(), 3)
		r.disk.Resume(nil)
		require.NoError(r.t, errors.Join(<-stored, <-paused))
		require.Len(r.t, w.jobs(), 3)
	})
}

// meanConfirm runs callers for 60 fsyncs, and returns the mean time of their calls in the second half, in fsyncs. The callers start at
// different moments of an fsync, and each needs a little time between two calls.
func (r *slowRig) meanConfirm(callers int, between time.Duration) float64 {
	r.disk.SetLatency(slowFsync)
	measured := time.Now().Add(30 * slowFsync)
	end := measured.Add(30 * slowFsync)
	var total, calls atomic.Int64
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			time.Sleep(1 + slowFsync*time.Duration(i)/time.Duration(callers))
			for began := time.Now(); began.Before(end); began = time.Now() {
				_, err := r.Enqueue(r.ctx, "jobs", bourse.Message{})
				assert.NoError(r.t, err)
				if began.After(measured) {
					total.Add(int64(time.Since(began)))
					calls.Add(1)
				}
				time.Sleep(between + time.Duration(i)*time.Microsecond)
			}
		})
	}
	all.Wait()
	return float64(total.Load()) / float64(calls.Load()) / float64(slowFsync)
}

func TestAConfirmTakesOneFsync(t *testing.T) {
	for _, callers := range []int{1, 2, 8, 64} {
		onSlowDisk(t, func(r *slowRig) {
			require.InDelta(r.t, 1, r.meanConfirm(callers, 20*time.Microsecond), 0.05, "%d callers", callers)
		})
	}
}

// Publishes that come at their own pace give no reason to wait, so the disk never idles while one of them is pending.
func TestAnFsyncWaitsOnlyForCallersThatReturn(t *testing.T) {
	for _, interval := range []time.Duration{170 * time.Microsecond, 970 * time.Microsecond} {
		onSlowDisk(t, func(r *slowRig) {
			r.disk.SetLatency(slowFsync)
			before, began := inspect.Stats(t, r.Broker).Storage.Syncs, time.Now()
			var last *bourse.Confirm
			for range 200 {
				last = r.PublishAsync(r.ctx, bourse.Message{RoutingKey: "jobs"})
				time.Sleep(interval)
			}
			<-last.Done()
			require.Equal(r.t, time.Duration(inspect.Stats(t, r.Broker).Storage.Syncs-before)*slowFsync, time.Since(began),
				"every %v", interval)
		})
	}
}

// When the callers stop returning, the one that is left waits for them once, for a third of an fsync.
func TestAnFsyncWaitsBrieflyInVain(t *testing.T) {
	onSlowDisk(t, func(r *slowRig) {
		r.meanConfirm(8, 20*time.Microsecond)
		var took []time.Duration
		for range 3 {
			began := time.Now()
			require.NoError(r.t, r.publish("jobs", ""))
			took = append(took, time.Since(began))
		}
		require.Greater(r.t, took[0], slowFsync)
		require.LessOrEqual(r.t, took[0], slowFsync*4/3)
		require.Equal(r.t, []time.Duration{slowFsync, slowFsync}, took[1:])
	})
}
