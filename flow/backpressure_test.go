package flow_test

// Goal: a batch that waits at a full queue costs nothing, stays open and can be stopped; reading the state of steps and of orphans makes
// no more calls than it must. Method: a backend that counts calls, in a synctest bubble.

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// spy counts the calls to a backend.
type spy struct {
	backend.Backend
	offers, offered, reads, activities atomic.Int64
}

func spyOn(b *bourse.Broker) (*bourse.Broker, *spy) {
	parts := backend.PartsOf(b)
	s := &spy{Backend: parts.Backend}
	return backend.NewBroker(s, parts.Clock, parts.Log).(*bourse.Broker), s
}

func (s *spy) OfferSteps(ctx context.Context, o backend.StepOffer) (backend.StepsTaken, error) {
	s.offers.Add(1)
	s.offered.Add(int64(len(o.Addition.Steps)))
	return s.Backend.OfferSteps(ctx, o)
}

func (s *spy) Flow(ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
	s.reads.Add(1)
	if q.Activities {
		s.activities.Add(1)
	}
	return s.Backend.Flow(ctx, q)
}

func blocking(limit int64) []bourse.Declaration {
	return []bourse.Declaration{bourse.Queue{Name: "q", MaxMessages: limit, Overflow: bourse.Block}, bourse.Queue{Name: "free"}}
}

// closeInBackground adds jobs to a batch and closes it. The goroutine ends with the test at the latest.
func closeInBackground(t *testing.T, b *bourse.Broker, id string, jobs int, job flow.Job) <-chan error {
	batch, err := flow.NewBatch(b, flow.Flow{ID: id})
	require.NoError(t, err)
	closed := make(chan error, 1)
	go func() {
		for i := 0; i < jobs && err == nil; i++ {
			err = batch.Add(t.Context(), job)
		}
		if err == nil {
			err = batch.Close(t.Context())
		}
		closed <- err
	}()
	synctest.Wait()
	return closed
}

func ackOne(t *testing.T, b *bourse.Broker) {
	require.NoError(t, b.WorkOne(t.Context(), "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{}))
}

func TestABlockedBatchWaitsQuietly(t *testing.T) {
	testenv.NotQuick(t)
	const jobs, limit = 4200, 100
	brokertest.Bubble(t, bourse.Options{}, blocking(limit), func(t *testing.T, b *bourse.Broker) {
		spied, calls := spyOn(b)
		closed := closeInBackground(t, spied, "f", jobs, flow.NewJob(number, 1))
		brokertest.Elapse(3 * flow.OpenTimeout)
		require.Empty(t, closed)
		require.EqualValues(t, 1, calls.offers.Load())
		require.True(t, statusOf(t, b, "f").Open)

		for range jobs / limit {
			require.Equal(t, limit, brokertest.Stats(t, b, "q").Ready)
			for range limit {
				ackOne(t, b)
			}
			synctest.Wait()
		}
		require.NoError(t, <-closed)
		require.Equal(t, flow.Done, statusOf(t, b, "f").State)
		require.Less(t, calls.offered.Load(), int64(20*jobs), "the whole buffer is sent again for each free place")
	})
}

func TestTheWaitOfABatchEnds(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(context.Context, *bourse.Broker) error
		want error
	}{
		"Close":  {func(_ context.Context, b *bourse.Broker) error { return b.Close() }, bourse.ErrClosed},
		"Cancel": {func(ctx context.Context, b *bourse.Broker) error { return flow.Cancel(ctx, b, "f") }, bourse.ErrPrecondition},
		"Delete": {
			func(ctx context.Context, b *bourse.Broker) error { return b.Delete(ctx, bourse.Queue{Name: "q"}) }, bourse.ErrNotFound,
		},
	} {
		t.Run(name, func(t *testing.T) {
			brokertest.Bubble(t, bourse.Options{}, blocking(1), func(t *testing.T, b *bourse.Broker) {
				brokertest.Send(t, b, "q", "filler")
				batch, err := flow.NewBatch(b, flow.Flow{ID: "f"})
				require.NoError(t, err)
				require.NoError(t, batch.Flush(t.Context()))
				require.NoError(t, batch.Add(t.Context(), flow.NewJob(number, 1)))
				for range 2 * flow.OpenTimeout / (30 * time.Second) { // short waits keep the flow open too
					short, cancel := context.WithTimeout(t.Context(), 30*time.Second)
					err := batch.Flush(short)
					cancel()
					require.ErrorIs(t, err, bourse.ErrQueueFull)
					require.ErrorIs(t, err, context.DeadlineExceeded)
				}
				closed := make(chan error, 1)
				go func() { closed <- batch.Close(t.Context()) }() // c.end ends it
				synctest.Wait()
				require.NoError(t, c.end(t.Context(), b))
				require.ErrorIs(t, <-closed, c.want)
			})
		})
	}
}

func TestABatchAtMaxBytes(t *testing.T) {
	queues := []bourse.Declaration{bourse.Queue{Name: "q", MaxBytes: 10_000, Overflow: bourse.Block}}
	text := bourse.Kind[string]{Name: "text", Queue: "q"}
	for size, want := range map[int]int{3000: 4, 20_000: 1} { // the last job crosses the limit
		brokertest.Bubble(t, bourse.Options{}, queues, func(t *testing.T, b *bourse.Broker) {
			closed := closeInBackground(t, b, "f", 10, flow.NewJob(text, strings.Repeat("x", size)))
			require.Equal(t, want, brokertest.Stats(t, b, "q").Ready)
			for range 10 {
				ackOne(t, b)
				synctest.Wait()
			}
			require.NoError(t, <-closed)
		})
	}
}

// More batches wait than a client has slots for calls that add steps.
func TestBlockedBatchesHoldUpNoOtherCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
		require.NoError(t, err)
		b, err := remotetest.Through(far, bourse.Options{})
		require.NoError(t, err)
		require.NoError(t, b.Declare(t.Context(), blocking(1)...))
		brokertest.Send(t, b, "q", "filler")
		var all []<-chan error
		for i := range 130 {
			all = append(all, closeInBackground(t, b, fmt.Sprint(i), 1, flow.NewJob(number, 1)))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = flow.Start(ctx, b, one(inQueue("free")))
		require.NoError(t, err)
		require.NoError(t, b.Close())
		for _, closed := range all {
			require.ErrorIs(t, <-closed, bourse.ErrClosed)
		}
	})
}

func TestBlockedPublishersDoNotStarveABatch(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, blocking(1), func(t *testing.T, b *bourse.Broker) {
		brokertest.Send(t, b, "q", "filler")
		offer := backend.StepOffer{}
		offer.Addition.Flow = "f"
		offer.Addition.Retention = time.Hour
		offer.Addition.Steps = []model.NewStep{{Name: "1"}, {Name: "2"}}
		offer.Addition.Messages = []model.Message{{RoutingKey: "q"}, {RoutingKey: "q"}}
		taken, err := backend.PartsOf(b).Backend.OfferSteps(t.Context(), offer)
		require.NoError(t, err)
		require.Zero(t, taken.Count)
		offer.Awaited = taken.Full.QueueID // as if a publisher had taken the room that ended the wait
		taken, err = backend.PartsOf(b).Backend.OfferSteps(t.Context(), offer)
		require.NoError(t, err)
		require.Equal(t, 1, taken.Count)
	})
}

func TestResultsDoNotAskTheQueues(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, blocking(9), func(t *testing.T, b *bourse.Broker) {
		_, err := flow.Start(t.Context(), b, one(step("a")))
		require.NoError(t, err)
		d, err := b.Get(t.Context(), "q")
		require.NoError(t, err)
		spied, calls := spyOn(b)
		_, err = flow.Results[int](t.Context(), spied, d)
		require.NoError(t, err)
		require.Zero(t, calls.activities.Load())
	})
}

func TestReplayLooksUpEachFlowOncePerPage(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.Queue{Name: "q"}}, func(t *testing.T, b *bourse.Broker) {
		spied, calls := spyOn(b)
		replay := func(rejected int, opts bourse.ReplayOptions) bourse.Replayed {
			for range rejected {
				d, err := b.Get(t.Context(), "q")
				require.NoError(t, err)
				require.NoError(t, d.Reject(""))
			}
			synctest.Wait()
			done, err := spied.Replay(t.Context(), bourse.ParkingQueue, opts)
			require.NoError(t, err)
			return done
		}
		brokertest.Send(t, b, "q", "a", "b")
		require.Equal(t, 2, replay(2, bourse.ReplayOptions{}).Moved)
		_, err := b.Purge(t.Context(), "q")
		require.NoError(t, err)
		require.NoError(t, newBatch(t, b, flow.Flow{ID: "f"}, 128).Close(t.Context()))
		require.Equal(t, 128, replay(128, bourse.ReplayOptions{RunOrphans: true}).Moved)
		require.Zero(t, calls.reads.Load())
		require.Equal(t, 128, replay(128, bourse.ReplayOptions{}).Moved)
		require.EqualValues(t, 2, calls.reads.Load())

		time.AfterFunc(2500*time.Millisecond, func() { _ = flow.Cancel(t.Context(), b, "f") })
		require.Equal(t, bourse.Replayed{Moved: 3, Orphans: 125}, replay(128, bourse.ReplayOptions{Rate: 1}))
	})
}
