package bourse

import (
	"context"
	"maps"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/pool"
)

// MaxQueueWeight is the highest weight of a queue in WorkQueues.
const MaxQueueWeight = 1_000_000

// WorkQueues is Work on several queues with one pool of handlers: opts.Concurrency counts for all of them together.
// weights has the name of each queue and its weight, 1 to MaxQueueWeight.
//
//	err := b.WorkQueues(ctx, map[string]int{"urgent": 6, "normal": 3, "bulk": 1}, h, bourse.WorkOptions{Concurrency: 8})
//
// While several queues have messages, their handlers begin in the ratio of the weights, evenly mixed. The share of a queue
// without messages goes to the others, and the queue cannot claim it back later. Weights count messages, not the time
// that handlers take.
//
// By default a job stays in its queue until a handler is free, see WorkOptions.
//
// An explicit opts.Prefetch counts for each queue, so messages wait for a handler even if it equals Concurrency. They
// still start after Pause, and if the process dies each of them has failed once. When a queue has had no turn for a
// second or two they are requeued, without a failure, if another consumer has room. A handler has at least nine tenths of
// Queue.AckDeadline, however long its message has waited.
//
// It stops as Work does. If one of the subscriptions ends by itself all of them end, and the error names that queue.
func (b *Broker) WorkQueues(ctx context.Context, weights map[string]int, h Handler, opts WorkOptions) error {
	return b.work(ctx, byName(weights), h, opts)
}

// StartWorkQueues runs WorkQueues in the background, as StartWork runs Work. It returns when all queues deliver to it.
func (b *Broker) StartWorkQueues(ctx context.Context, weights map[string]int, h Handler, opts WorkOptions) (*Worker, error) {
	return b.startWorker(ctx, byName(weights), h, opts)
}

// WorkOne is Work for one message: it runs h on the next message of queue, and returns when the result has settled it.
// It does not wait for a message: if the queue delivers none now the error is ErrEmpty. opts.Concurrency and
// opts.Prefetch have no effect.
//
// WorkOne is for tests and tools, since each call subscribes and unsubscribes. That also deletes a queue with AutoDelete,
// unless it has another consumer.
//
// The error is not that of h. Other errors are those of Work, and ctx.Err() if ctx ends before there is a message.
func (b *Broker) WorkOne(ctx context.Context, queue string, h Handler, opts WorkOptions) error {
	a, err := b.assign([]pool.Weighted{{Name: queue, Weight: 1}}, h, opts)
	if err != nil {
		return err
	}
	return b.workers.RunOnce(ctx, a)
}

func byName(weights map[string]int) (all []pool.Weighted) {
	for _, name := range slices.Sorted(maps.Keys(weights)) {
		all = append(all, pool.Weighted{Name: name, Weight: weights[name]})
	}
	return all
}

func checkWeights(queues []pool.Weighted) error {
	if len(queues) == 0 {
		return engine.Invalid("weights", "names no queue")
	}
	for _, q := range queues {
		if q.Weight < 1 || q.Weight > MaxQueueWeight {
			return engine.Invalid("weights", "queue %.255q has %d, must be 1 to %d", q.Name, q.Weight, MaxQueueWeight)
		}
	}
	return nil
}
