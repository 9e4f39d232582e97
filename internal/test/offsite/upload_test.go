package offsite_test

// Goal: all that is fsynced reaches the bucket soon, with few requests, and an outage of the bucket does bounded harm. Method: one broker
// in virtual time, whose bucket is restored beside it.

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const roundTrip = 50 * time.Millisecond

var distant = buckettest.Always(buckettest.Fate{Takes: roundTrip})

func TestLostDiskCostsAboutASecond(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		const every = 100 * time.Millisecond
		h.bucket.SetRule(distant)
		h.start()
		ids := numbered("a", 50)
		for i, id := range ids {
			began := time.Now()
			h.send(id)
			require.Zero(t, time.Since(began), "a confirm has waited")
			elapse(every)
			if i%7 == 0 || i > 38 {
				require.GreaterOrEqual(t, len(h.backedUp()), i+1-int(time.Second/every))
			}
		}
	})
}

// Nothing fsyncs an ack, and only fsynced records are uploaded.
func TestAcksReachTheBucket(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("a", "b").catchUp()
		d, err := h.Get(ctx, "kept")
		require.NoError(t, err)
		require.NoError(t, d.Ack())
		elapse(time.Second)
		require.Equal(t, []string{"b"}, h.backedUp())
		h.cutPower()
		require.Equal(t, []string{"b"}, h.start().jobs())
	})
}

func TestIdleBrokerMakesNoRequests(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.skipLease()
		h.start("a")
		_, err := h.StartWork(ctx, "hot", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
		require.NoError(t, err)
		require.NoError(t, h.Publish(ctx, job("hot", "b")))
		idle := func(d time.Duration) []buckettest.Request {
			h.bucket.TakeRequests()
			for range 10 {
				elapse(d / 10)
				require.True(t, h.Health().Ready)
				require.Equal(t, bourse.OffsiteStats{State: "ok", Wait: h.waits()}, h.stats())
				require.Len(t, h.jobs(), 1)
			}
			return h.bucket.TakeRequests()
		}
		elapse(time.Hour) // The timer for the job's ack deadline leaves one more record.
		require.Empty(t, idle(22*time.Hour))
		require.Equal(t, 1, count(idle(2*day), buckettest.Create, links), "one base follows the last change")
		require.Empty(t, idle(7*day))
	})
}

func TestAnUploadIsOneRequest(t *testing.T) {
	for _, interval := range []time.Duration{0, 2 * time.Second} {
		inBothModes(t, func(t *testing.T, h *host) {
			h.tuning = offsite.Tuned{SegmentBytes: 64 << 10}
			h.skipLease()
			h.opts.Offsite.Interval = interval
			h.bucket.SetRule(distant)
			h.start().catchUp()
			h.bucket.TakeRequests()
			load := h.startLoad("a", 4, 30*time.Millisecond)
			elapse(10 * time.Second)
			requests := h.bucket.TakeRequests()
			load.end()

			want := map[bool]int{false: 10, true: 100}[h.waits()]
			if interval != 0 {
				want = 5
			}
			require.InDelta(t, want, len(requests), 1)
			require.Equal(t, len(requests), count(requests, buckettest.Create, links))
		})
	}
}

func TestRestartDoesNotUploadTheBacklogAgain(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.tuning = offsite.Tuned{SegmentBytes: segmentBytes, CheckpointBytes: small.CheckpointBytes}
		h.start()
		brokertest.Backlog(t, h.Broker, 100, bourse.Message{Body: brokertest.Noise(1, 1000)}, "hot")
		restarts := map[string]func(){
			"Close":       func() { h.stop(); h.start() },
			"a power cut": func() { h.cutPower(); h.start() },
			"a lost disk": h.loseDisk,
		}
		for name, restart := range restarts {
			h.catchUp()
			before := len(h.bucket.Changes())
			restart()
			elapse(time.Minute)
			uploaded := 0
			for _, c := range h.bucket.Changes()[before:] {
				require.NotContains(t, c.Name, bases, name)
				uploaded += len(c.Data)
			}
			require.Less(t, uploaded, 2000, name)
		}
	})
}

// A reused segment has the size that it had, and is full of records that look valid.
func TestReusedSegmentsHideNoWrites(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start()
		ids := numbered("a", 8)
		for i, id := range ids {
			h.churn(3 * segmentBytes)
			h.send(id)
			h.catchUp()
			require.Equal(t, ids[:i+1], h.backedUp())
		}
		written := int64(inspect.Stats(t, h.Broker).Storage.Written)
		require.Less(t, h.disk.Used(), written, "no segment was reused")
	})
}

func TestCheckpointWhileTheUploaderIsOff(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("acked", "a").stop()
		h.withoutBucket(func() {
			d, err := h.Get(ctx, "kept")
			require.NoError(t, err)
			require.NoError(t, d.Ack())
			h.send("b")
			h.churn(10 * segmentBytes)
			require.NoError(t, h.Compact(ctx))
		})
		require.Equal(t, []string{"acked", "a"}, h.backedUp())
		h.start("c").catchUp()
		h.loseDisk()
		require.Equal(t, []string{"a", "b", "c"}, h.jobs())
	})
}

func TestFirstStartOnALargeDirectory(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		want := numbered("a", 200)
		h.withoutBucket(func() { h.send(want...) })
		h.bucket.SetRule(only(buckettest.Create, bases, buckettest.Fate{Takes: 5 * time.Second}))
		began := time.Now()
		h.start("b")
		if !h.waits() {
			require.Zero(t, time.Since(began), "the start has waited for the base")
			elapse(40 * time.Second)
			require.Equal(t, "behind", h.stats().State)
			require.ErrorIs(t, h.another().restore(latest), bourse.ErrNotFound)
			require.ErrorIs(t, h.another().open(), bourse.ErrForeignDir)
			h.catchUp()
		}
		require.Greater(t, len(h.bucket.Names(bases)), 10)
		require.Equal(t, append(want, "b"), h.backedUp())
	})
}

func TestOutageOfADay(t *testing.T) {
	testenv.NotQuick(t)
	inBubble(t, false, func(t *testing.T, h *host) {
		h.opts.MemoryLimit = 8 << 20 // so that the log's cache is full early on
		h.start("a").churn(10 * segmentBytes)
		h.catchUp()
		usual := h.disk.Used()
		h.bucket.SetRule(down)
		h.bucket.TakeRequests()
		var grown func() int64
		for hour := range 24 {
			h.churn(32 << 10)
			elapse(time.Hour)
			require.LessOrEqual(t, h.disk.Used(), usual+small.HeldBytes+4*segmentBytes, "hour %d", hour)
			require.LessOrEqual(t, len(h.bucket.TakeRequests()), 3600, "hour %d", hour)
			if hour == 1 {
				h.bucket.SetRule(hanging)
			}
			if hour == 11 {
				grown = brokertest.HeapGrowth()
			}
		}
		require.Less(t, grown(), int64(12*32<<10), "what was written stays in memory")
		h.send("b")
		stats := h.stats()
		require.Equal(t, "behind", stats.State)
		require.InDelta(t, day, stats.Lag, float64(time.Minute))
		require.Contains(t, stats.Problem, "in the bucket")
		require.True(t, h.Health().Ready)
		require.Equal(t, []string{"a"}, h.backedUp())

		h.bucket.SetRule(nil)
		h.catchUp()
		require.Equal(t, bourse.OffsiteStats{State: "ok"}, h.stats())
		require.Equal(t, []string{"a", "b"}, h.backedUp())
	})
}

func TestShortOutageNeedsNoBase(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		h.tuning.BaseBytes = 1 << 20
		h.tuning.HeldBytes = 1 << 20
		h.start("a").bucket.SetRule(down)
		h.churn(8 * segmentBytes)
		require.NoError(t, h.Compact(ctx))
		checkpoints := inspect.Stats(t, h.Broker).Storage.Checkpoints
		elapse(time.Minute)
		require.LessOrEqual(t, inspect.Stats(t, h.Broker).Storage.Checkpoints, checkpoints+1, "held segments cause checkpoints")
		h.send("b")
		h.bucket.SetRule(nil)
		h.catchUp()
		require.Empty(t, h.bucket.Names(bases), h.log)
		require.Equal(t, []string{"a", "b"}, h.backedUp())
	})
}

// The disk is far smaller than what an outage may hold. Publishes may be refused for a moment, until a checkpoint has freed space.
func TestOutageDoesNotFillTheDisk(t *testing.T) {
	outages := map[string]buckettest.Rule{
		"of all requests": down,
		"of bases":        only(buckettest.Create, bases, buckettest.Fate{Fault: buckettest.Fails}),
	}
	for name, outage := range outages {
		t.Run(name, func(t *testing.T) {
			inBubble(t, false, func(t *testing.T, h *host) {
				const capacity = 128 << 10
				h.tuning.HeldBytes = 1 << 30
				h.opts.MinFreeDisk = 4 * segmentBytes
				h.disk.SetCapacity(capacity)
				h.start("a").catchUp()
				h.bucket.SetRule(outage)
				refused := 0
				for i := range 2 * capacity / 2000 {
					if err := h.Publish(ctx, bourse.Message{RoutingKey: "hot", Body: brokertest.Noise(byte(i), 2000)}); err != nil {
						require.ErrorIs(t, err, bourse.ErrDiskFull)
						refused++
					}
					brokertest.Drain(t, h.Broker, "hot")
					elapse(time.Second)
				}
				require.Less(t, refused, 10)
				h.send("b")
				h.bucket.SetRule(nil)
				elapse(time.Hour)
				require.Equal(t, bourse.OffsiteStats{State: "ok"}, h.stats())
				require.Equal(t, []string{"a", "b"}, h.backedUp())
			})
		})
	}
}

func TestFullDiskIsDrainedAfterARestart(t *testing.T) {
	t.Run("closed", func(t *testing.T) { drainFullDiskAfter(t, (*host).stop) })
	t.Run("crashed", func(t *testing.T) { drainFullDiskAfter(t, (*host).cutPower) })
}

func drainFullDiskAfter(t *testing.T, end func(*host)) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.opts.MinFreeDisk = 4 * segmentBytes
		h.disk.SetCapacity(128 << 10)
		h.start("a")
		require.NoError(t, h.Declare(ctx, bourse.Queue{Name: "q"}))
		confirmed := brokertest.FillUp(t, h.Broker, 0)
		end(h)
		h.disk.SetCapacity(h.disk.Used()) // Another program has taken the rest.
		require.Len(t, brokertest.Drain(t, h.start().Broker, "q"), len(confirmed))
		elapse(time.Minute)
		h.disk.SetCapacity(128 << 10)
		elapse(time.Minute)
		h.send("b")
		h.catchUp()
		h.loseDisk()
		require.Equal(t, []string{"a", "b"}, h.jobs())
		require.Empty(t, brokertest.IDs(t, h.Broker, "q"))
	})
}

func TestOutageWithWait(t *testing.T) {
	testenv.NotQuick(t)
	inBubble(t, true, func(t *testing.T, h *host) {
		publish := func(id string) {
			limited, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			began := time.Now()
			err := h.Publish(limited, job("kept", id))
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
			require.Equal(t, 10*time.Second, time.Since(began))
		}
		h.start("a").bucket.SetRule(down)
		publish("b")
		health := h.Health()
		require.True(t, health.Live)
		require.False(t, health.Ready)
		require.Contains(t, health.WhyNotReady, "bucket")

		confirm := h.PublishAsync(ctx, job("kept", "c"))
		h.bucket.SetRule(hanging)
		elapse(day)
		h.bucket.SetRule(nil)
		require.NoError(t, confirm.Wait(ctx))
		require.Equal(t, []string{"a", "b", "c"}, h.backedUp())
		h.catchUp()
		require.True(t, h.Health().Ready)

		h.bucket.SetRule(down)
		confirm = h.PublishAsync(ctx, job("kept", "d"))
		began := time.Now()
		require.ErrorIs(t, h.Close(), bourse.ErrStorage)
		require.LessOrEqual(t, time.Since(began), 11*time.Second)
		require.ErrorIs(t, confirm.Wait(ctx), bourse.ErrUnknownOutcome)
	})
}

// This is BenchmarkOffsiteWait without the time of the CPU and the disk.
func TestConfirmTakesAtMostThreeRequests(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.bucket.SetRule(distant)
		h.start()
		var took []time.Duration
		for i := range 40 {
			elapse(time.Duration(i) * 3 * time.Millisecond)
			began := time.Now()
			h.send(fmt.Sprint("a", i))
			took = append(took, time.Since(began))
		}
		require.GreaterOrEqual(t, slices.Min(took), roundTrip)
		require.LessOrEqual(t, slices.Max(took), 3*roundTrip)
	})
}
