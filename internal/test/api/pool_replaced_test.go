package api_test

// Goal: a Work serves all shards of its queue, or none. Method: the queue is replaced between the lookup of its shards and the attach.

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// outdatedBackend calls replace before it returns the result of Resolve.
type outdatedBackend struct {
	backend.Backend
	replace func()
}

func (b outdatedBackend) Resolve(ctx context.Context, queue string) ([]string, error) {
	defer b.replace()
	return b.Backend.Resolve(ctx, queue)
}

func TestQueueGetsMoreShardsWhileWorkSubscribes(t *testing.T) {
	for _, before := range []int{0, 2} {
		t.Run(fmt.Sprint(before), func(t *testing.T) {
			b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Shards: before})
			parts := backend.PartsOf(b)
			outdated := outdatedBackend{parts.Backend, func() {
				require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Shards: 4}))
			}}
			front, _ := backend.NewBroker(outdated, parts.Clock, parts.Log).(*bourse.Broker)

			_, err := front.StartWork(ctx, "q", acks, bourse.WorkOptions{})

			require.ErrorIs(t, err, bourse.ErrQueueGone)
			consumers, err := b.ConsumersContext(ctx, "q")
			require.NoError(t, err)
			require.Empty(t, consumers)
		})
	}
}
