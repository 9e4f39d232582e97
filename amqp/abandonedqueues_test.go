package amqp

// Goal: the exclusive queues of a connection end with it in few calls, each of which waits for a commit. Method: the calls are counted.

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// countedDeletes refuses to delete the queue "taken", as if another session had declared it meanwhile.
type countedDeletes struct {
	backend.Backend
	calls atomic.Int64
}

func (c *countedDeletes) Delete(ctx context.Context, only model.RemoveOnly, ds []model.Declaration) error {
	c.calls.Add(1)
	if slices.ContainsFunc(ds, func(d model.Declaration) bool { return d.(model.Settings).Name == "taken" }) {
		return bourse.ErrLocked
	}
	return c.Backend.Delete(ctx, only, ds)
}

func TestExclusiveQueuesAreDeletedTogether(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	parts := backend.PartsOf(b)
	deletes := &countedDeletes{Backend: parts.Backend}
	s := serveBroker(t, backend.NewBroker(deletes, parts.Clock, parts.Log).(*bourse.Broker), Options{})
	abandon := func(names ...string) (left []string) {
		p := s.connect()
		for _, name := range names {
			p.declare(method{Queue: name, Exclusive: true})
		}
		p.closeConnection()
		return slices.DeleteFunc(names, func(name string) bool {
			_, err := b.QueueContext(ctx, name)
			return err != nil
		})
	}
	require.Empty(t, abandon(numbers(queuesPerDeletion+1)...))
	require.EqualValues(t, 2, deletes.calls.Load())
	require.Equal(t, []string{"taken"}, abandon(append(numbers(10), "taken")...))
}
