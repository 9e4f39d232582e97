package api_test

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// foreignContext is a context type of a framework. Package context needs a goroutine to pass its cancellation on.
type foreignContext struct {
	context.Context
	done chan struct{}
}

func (c foreignContext) Done() <-chan struct{} { return c.done }

func (c foreignContext) Err() error {
	select {
	case <-c.done:
		return context.Canceled
	default:
		return nil
	}
}

func TestNoJobStartsAfterAHandlerSawTheContextEnd(t *testing.T) {
	for _, prefetch := range []int{0, 8} {
		for _, queues := range []map[string]int{{"q": 1}, {"q": 1, "other": 1}} {
			decls := []bourse.Declaration{bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"}}
			bubble(t, bourse.Options{}, decls, func(t *testing.T, b *bourse.Broker) {
				for range 8 {
					send(t, b, "q", "job")
				}
				working, started := foreignContext{context.Background(), make(chan struct{})}, 0
				stop := sync.OnceFunc(func() { close(working.done) })
				require.NoError(t, b.WorkQueues(working, queues, func(context.Context, *bourse.Delivery) error {
					started++
					stop()
					return nil
				}, bourse.WorkOptions{Prefetch: prefetch}))
				require.Equal(t, 1, started, "prefetch %d, queues %v", prefetch, queues)
			})
		}
	}
}
