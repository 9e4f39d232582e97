package consumer

// Goal: a consumer and the machine agree on which deliveries are unacked, whichever way a delivery ends. Method: harness_test.go.

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func TestAnAckMakesRoomForTheNextDelivery(t *testing.T) {
	r := openTestReplica(t, "a", "b", "c")
	c := r.attach(t, 2)
	ds, bodies := take(t, c, 10)
	require.Equal(t, "ab", bodies)
	require.NoError(t, c.Ack(ds[0].Ticket))
	_, bodies = take(t, c, 10)
	require.Equal(t, "c", bodies)
	require.Equal(t, [2]int{0, 2}, r.counts())
}

func TestCloseKeepsAcksAndRequeuesTheRest(t *testing.T) {
	r := openTestReplica(t, "a", "b", "c")
	c := r.attach(t, 3)
	ds, _ := take(t, c, 2)
	require.NoError(t, c.Ack(ds[0].Ticket))
	require.NoError(t, c.Close())
	require.ErrorIs(t, c.Ack(ds[1].Ticket), backend.ErrUnknownDelivery)
	require.Zero(t, r.set.TotalPrefetchLocked())

	_, bodies := take(t, r.attach(t, 3), 10)
	require.Equal(t, "bc", bodies)
}

func TestDrainWaitsForTheDeliveriesThatWereTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openTestReplica(t, "a", "b")
		c := r.attach(t, 2)
		ds, _ := take(t, c, 1)
		drained := make(chan error, 1)
		go func() { drained <- c.Drain(t.Context()) }() // ends with the ack below
		synctest.Wait()
		require.Empty(t, drained)
		require.Equal(t, [2]int{1, 1}, r.counts(), "the buffered delivery is requeued at once")
		require.NoError(t, c.Ack(ds[0].Ticket))
		require.NoError(t, <-drained)
	})
}

func TestBufferedDeliveriesAreRecalledAfterTwoThirdsOfTheirDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openTestReplica(t, "a", "b", "c")
		c := r.attach(t, 3)
		ds, _ := take(t, c, 1)
		r.state.Lock()
		defer r.state.Unlock()
		at, ok := r.set.NextRecallLocked()
		require.True(t, ok)
		require.Equal(t, 40*time.Second, time.Duration(at-r.env.Now()))
		require.Empty(t, r.set.DueRecallsLocked(at-1))
		want := machine.Recall{Queue: testQueue.ID, Consumer: c.id, From: ds[0].Tag + 1, FullPrefetch: 3}
		require.Equal(t, []machine.Recall{want}, r.set.DueRecallsLocked(at))
		require.Zero(t, c.buffered())
	})
}

func TestAMissedDeadlineMakesTheDeliveryStale(t *testing.T) {
	r := openTestReplica(t, "a")
	c := r.attach(t, 1)
	ds, _ := take(t, c, 1)
	require.NoError(t, r.log.Post(func(dst []byte, _ model.Instant) []byte { return machine.AppendTick(dst, ds[0].Deadline) }))
	require.Equal(t, backend.ByDeadline, c.Withdrawn(ds[0].Ticket))
	require.ErrorIs(t, c.Ack(ds[0].Ticket), backend.ErrStaleDelivery)
}

func TestWithdrawnDeliveriesAreForgottenAfterARequeue(t *testing.T) {
	const deliveries = 5000
	c := openTestReplica(t).attach(t, 1)
	inUse := backend.Ticket{Tag: 1}
	c.unbuffer(inUse.Tag, backend.ByAbort)
	for i := range uint64(deliveries) {
		ticket := backend.Ticket{Tag: 2 + i}
		c.unbuffer(ticket.Tag, backend.ByDeadline)
		<-c.Requeue(ticket)
	}
	require.Less(t, len(c.withdrawn), deliveries)
	require.Equal(t, backend.ByAbort, c.Withdrawn(inUse))
}
