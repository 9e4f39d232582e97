package api_test

import (
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

// The queues of AMQP clients have the longest ack deadline, which is a week.
func TestAReadErrorDoesNotDelayAMessageForDays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		disk := &storage.FaultFS{FS: new(storage.MemFS), Rule: func(op, _ string, _ int) error {
			if op == "read" && failing.Load() {
				return syscall.EIO
			}
			return nil
		}}
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: brokertest.OnFS(t, disk)})
		require.NoError(t, err)
		require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "q", AckDeadline: bourse.MaxAckDeadline}))
		brokertest.Send(t, b, "q", "m")
		require.NoError(t, b.Close())
		b, err = bourse.NewBroker(t.Context(), bourse.Options{Engine: brokertest.OnFS(t, disk)}) // Its cache is empty.
		require.NoError(t, err)
		defer b.Close()

		failing.Store(true)
		_, err = b.Get(t.Context(), "q")
		require.ErrorIs(t, err, bourse.ErrStorage)
		failing.Store(false)
		brokertest.Elapse(bourse.DefaultDeadline)
		require.Equal(t, []string{"m"}, brokertest.Drain(t, b, "q"))
	})
}
