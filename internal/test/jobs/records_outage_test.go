package jobs

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// A backlog that takes a quarter of the limit fails, each job with its own error. Other queues must still take publishes.
func TestAnOutageBlocksNoOtherQueue(t *testing.T) {
	testenv.OnlyLong(t)
	if invariant.Costly {
		t.Skip("all messages are looked at after each command")
	}
	const jobs = 250_000
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, MemoryLimit: 16 << 20})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.Declare(ctx, bourse.JobQueue("mail"), bourse.JobQueue("other")))
		for first := 0; first < jobs; first += 1000 {
			batch := make([]bourse.Message, 1000)
			for i := range batch {
				batch[i] = bourse.Message{RoutingKey: "mail", Body: []byte(strconv.Itoa(first + i))}
			}
			require.NoError(t, b.PublishBatch(ctx, batch))
		}
		_, err = b.StartWork(ctx, "mail", func(_ context.Context, d *bourse.Delivery) error {
			return fmt.Errorf("sending to user%s@example.com: dial tcp 192.0.2.25:587: connect: connection refused", d.Body)
		}, bourse.WorkOptions{Concurrency: 256})
		require.NoError(t, err)
		synctest.Wait()
		mail, _ := inspect.QueueStats(t, b, "mail")
		require.Equal(t, jobs, mail.Delayed)
		t.Logf("%d bytes for each job", inspect.Stats(t, b).Memory.Waiting/jobs)
		soon, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		require.NoError(t, b.Publish(soon, bourse.Message{RoutingKey: "other"}))
	})
}
