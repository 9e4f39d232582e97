package offsite_test

// Goal: a process that runs out of file descriptors for a while loses nothing, and its uploads catch up. Method: a disk that refuses to
// open any file while the uploader is behind by more segments than the log keeps open.

import (
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

func TestUploadsOutlastALackOfDescriptors(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		var short atomic.Bool
		h.files = &storage.FaultFS{FS: h.disk, Rule: func(op, _ string, _ int) error {
			if short.Load() && (op == "open" || op == "create") {
				return syscall.EMFILE
			}
			return nil
		}}
		h.tuning.HeldBytes = 1 << 30
		h.tuning.BaseBytes = 1 << 30
		h.start("a").catchUp()
		require.NoError(t, h.Declare(ctx, bourse.Queue{Name: "bulk"}))
		sub, err := h.Subscribe(ctx, "hot", bourse.SubscribeOptions{})
		require.NoError(t, err)

		h.bucket.SetRule(down)
		confirms := []*bourse.Confirm{h.PublishAsync(ctx, job("kept", "b"))}
		elapse(2 * time.Second)
		for i := range 140 { // The log keeps at most 128 segments open.
			confirms = append(confirms, h.PublishAsync(ctx, bourse.Message{RoutingKey: "bulk", Body: brokertest.Noise(byte(i), segmentBytes)}))
			elapse(time.Millisecond)
		}
		short.Store(true)
		h.bucket.SetRule(nil)
		elapse(time.Minute)
		require.Contains(t, h.stats().Problem, syscall.EMFILE.Error())
		require.True(t, h.Health().Live)

		relief := time.AfterFunc(time.Hour, func() { short.Store(false) })
		_ = sub.Close() // With Wait its record cannot be confirmed.
		require.True(t, relief.Stop(), "closing a subscription has waited for the end of the shortage")

		short.Store(false)
		for _, confirm := range confirms {
			require.NoError(t, confirm.Wait(ctx))
		}
		h.catchUp()
		require.Equal(t, bourse.OffsiteStats{State: "ok", Wait: h.waits()}, h.stats())
		require.Equal(t, []string{"a", "b"}, h.backedUp())
	})
}
