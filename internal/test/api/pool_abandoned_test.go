package api_test

// Goal: a consumer does not remember every delivery that its queue has withdrawn, and yet such a delivery stays stale.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestAnAbandonedDeliveryIsForgottenAndStaysStale(t *testing.T) {
	const deliveries = 5000
	q := bourse.Queue{Name: "q", AckDeadline: time.Minute}
	bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, deliveries, bourse.Message{}, "q")
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: deliveries})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		all := make([]*bourse.Delivery, deliveries)
		for i := range all {
			all[i] = brokertest.Next(t, s)
		}
		elapse(70 * time.Second)

		for _, d := range all[1:] {
			require.ErrorIs(t, d.Ack(), bourse.ErrStaleDelivery)
		}
		oldest := backend.UnackedOf(all[1])
		require.Equal(t, backend.NotWithdrawn, oldest.Consumer.Withdrawn(oldest.Ticket))
		require.ErrorIs(t, all[1].Ack(), bourse.ErrStaleDelivery, "the delivery keeps its error")
		require.ErrorIs(t, all[0].Ack(), bourse.ErrStaleDelivery, "the consumer remembers a delivery that is still in use")
	})
}
