package pool

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
)

// scriptedConsumer has deliveries in its buffer, and receives those in arriving right after the next Peek.
type scriptedConsumer struct {
	backend.Consumer
	buffered, arriving int
}

func (c *scriptedConsumer) Peek() (backend.Delivery, bool) {
	has := c.buffered > 0
	c.buffered = c.buffered + c.arriving
	c.arriving = 0
	return backend.Delivery{}, has
}

func (c *scriptedConsumer) Take(dst []backend.Delivery, limit int) ([]backend.Delivery, error) {
	n := min(limit, c.buffered)
	c.buffered -= n
	return append(dst, make([]backend.Delivery, n)...), nil
}

// One commit often refills several buffers, and it may do so in the middle of a pass over the shares.
func TestADeliveryThatArrivesDuringAPassWaitsForItsTurn(t *testing.T) {
	due, later := &scriptedConsumer{}, &scriptedConsumer{arriving: 1}
	first, second := &subscription{Receiver: Receiver{Consumer: due}}, &subscription{Receiver: Receiver{Consumer: later}}
	first.asking = true
	first.awaited = true
	order := &turns{shares: shares{{subs: []*subscription{first}, stride: 2}, {subs: []*subscription{second}, stride: 2, due: 1}}}
	take := func() *subscription {
		sub, err := order.takeLocked(new(Job))
		require.NoError(t, err)
		return sub
	}
	require.Nil(t, take())
	require.Nil(t, take())
	due.buffered = 1
	require.Same(t, first, take())
	require.Same(t, second, take())
}
