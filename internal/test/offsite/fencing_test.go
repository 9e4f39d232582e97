package offsite_test

// Goal: one broker at a time writes to a chain. With Wait, no interleaving of two brokers loses a confirmed job. Method: hosts that share a
// store, in virtual time. A gate holds a request for as long as a paused process would.

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/buckettest"
)

// checkReplaced checks that a broker confirms nothing more, and says why.
func (h *host) checkReplaced() {
	h.t.Helper()
	const why = "another broker has taken over"
	require.ErrorIs(h.t, h.Publish(ctx, job("kept", "too late")), bourse.ErrStorage)
	health := h.Health()
	require.False(h.t, health.Ready)
	require.Contains(h.t, health.WhyNotReady, why)
	require.Equal(h.t, "replaced", h.stats().State)
	require.ErrorContains(h.t, h.Close(), why)
}

// The old instance uploads without a pause, and is as near to the store as the new one or nearer. Without a lease, only the claim
// stops it. Package deploys has the handovers.
func TestOverlappingDeploys(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.opts.Offsite.Interval = time.Nanosecond
		h.tuning.LinkBytes = 1 << 20
		h.tuning.NoLease = true
		h.bucket.SetRule(distant)
		h.start()
		var confirmed []string
		for deploy := range 5 {
			h.bucket.SetRule(distant)
			load := h.startLoad(fmt.Sprint("d", deploy, "-"), 2, time.Millisecond)
			elapse(time.Second / 3)
			next := h.another()
			next.bucket.SetRule(buckettest.Always(buckettest.Fate{Takes: roundTrip + time.Duration(deploy)*roundTrip/4}))
			next.start()
			h.checkReplaced()
			confirmed = append(confirmed, load.end()...)
			require.Subset(t, next.jobs(), confirmed)
			h = next
		}
		require.Greater(t, len(confirmed), 50)
	})
}

func TestInstancesStartAtOnce(t *testing.T) {
	for offset := range 12 {
		inBubble(t, true, func(t *testing.T, h *host) {
			confirmed := []string{"a"}
			if offset%2 == 0 {
				h.start("a").stop()
			} else {
				confirmed = nil
			}
			hosts := []*host{h.another(), h.another()}
			var opened []<-chan error
			for _, each := range hosts {
				each.bucket.SetRule(distant)
				opened = append(opened, begin(each.open))
				elapse(time.Duration(offset) * roundTrip / 3)
			}
			errs := []error{<-opened[0], <-opened[1]}
			for i, each := range hosts {
				id := fmt.Sprint("by ", i)
				if errs[i] == nil && errors.Join(each.Declare(ctx, bourse.Queue{Name: "kept"}), each.Publish(ctx, job("kept", id))) == nil {
					confirmed = append(confirmed, id)
				}
			}
			require.Len(t, confirmed, 2-offset%2, "exactly one must work: %v", errs)
			require.Equal(t, confirmed, h.another().start().jobs())
		})
	}
}

// churnUntilDeleted keeps the broker busy until retention has deleted a link.
func (h *host) churnUntilDeleted(number uint64) {
	h.t.Helper()
	for i := 0; newestLink(h.t, h.bucket.Store).Number <= number || h.bucket.Object(offsite.LinkName(number)) != nil; i++ {
		require.Less(h.t, i, 100, "link %d stays", number)
		h.churn(segmentBytes)
	}
}

func TestPausedWriterWakesAfterRetention(t *testing.T) {
	for _, inUpload := range []bool{false, true} {
		inBubble(t, true, func(t *testing.T, h *host) {
			h.opts.Offsite.Keep = time.Second
			h.start("a").catchUp()
			last := newestLink(t, h.bucket.Store).Number
			paused := newGate(h.bucket, buckettest.Create, "") // The renewals of its lease stop too.
			var published <-chan error
			if inUpload {
				published = begin(func() error { return h.Publish(ctx, job("kept", "under way")) })
				<-paused.reached
			}
			next := h.another().start("b")
			next.churnUntilDeleted(last + 3)
			require.Nil(t, h.bucket.Object(offsite.LinkName(last)))

			paused.open()
			if inUpload {
				require.ErrorIs(t, <-published, bourse.ErrUnknownOutcome)
			}
			h.checkReplaced()
			next.send("c")
			require.Equal(t, []string{"a", "b", "c"}, h.backedUp())
		})
	}
}

// The successor has deleted the entry that has ended the lease, so the renewal succeeds. Only the claim tells that it is void.
func TestPausedOwnerRenewsADeletedLease(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.start("a").catchUp()
		sub, err := h.Subscribe(ctx, "hot", bourse.SubscribeOptions{})
		require.NoError(t, err)
		require.NoError(t, h.Publish(ctx, bourse.Message{RoutingKey: "hot", Delay: time.Minute}))
		paused := newGate(h.bucket, buckettest.Create, "lease/")
		<-paused.reached
		next := h.another().start("b")
		elapse(2 * time.Minute)
		entries := len(h.bucket.Names("lease/"))

		// An attempt that finds the entry of an earlier one would have to read it. So those stay at the gate, and only the next one lands.
		defer paused.open()
		h.bucket.SetRule(func(r buckettest.Request) buckettest.Fate {
			if r.Is(buckettest.Read, "lease/") || r.Is(buckettest.Create, links) { // Either would also show the successor.
				return buckettest.Fate{Fault: buckettest.Fails}
			}
			return buckettest.Fate{}
		})
		waiting, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		_, err = sub.Next(waiting)
		require.ErrorContains(t, err, "another broker has taken over")
		require.Greater(t, len(h.bucket.Names("lease/")), entries, "the renewal has not landed")
		h.checkReplaced()
		next.send("c")
	})
}

func TestLateClaimLandsOnADeletedNumber(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.opts.Offsite.Keep = time.Second
		next := h.start("a").another()
		next.tuning.NoLease = true
		paused := newGate(next.bucket, buckettest.Create, links)
		opened := begin(next.open)
		<-paused.reached
		claim := newestLink(t, h.bucket.Store).Number + 1
		h.churnUntilDeleted(claim + 8)
		h.send("b")

		paused.open()
		require.NoError(t, <-opened)
		require.NotNil(t, h.bucket.Object(offsite.LinkName(claim)), "the claim has not landed")
		h.checkReplaced()
		next.send("c")
		require.Equal(t, []string{"a", "b", "c"}, next.jobs())
		require.Equal(t, []string{"a", "b", "c"}, h.backedUp())
	})
}

func TestFailedDeployLeavesTheOldInstanceWorking(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.start("a").churn(2 * int(small.BaseBytes))
		next := h.another()
		next.bucket.SetRule(only(buckettest.Read, bases, buckettest.Fate{Fault: buckettest.Fails}))
		require.ErrorIs(t, next.open(), bourse.ErrStorage)
		h.send("b")
		next.bucket.SetRule(nil)
		require.Equal(t, []string{"a", "b"}, next.start().jobs())
	})
}
