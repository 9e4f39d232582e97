package backend

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Asker has the queries of a Backend that take no context, with one. They fail where the others return an empty or outdated result.
type Asker interface {
	AskTopology(ctx context.Context) (*topology.Topology, model.SessionID, error)
	AskStats(ctx context.Context) (Stats, error)
	// AskQueueStats returns ErrNotFound if the queue does not exist.
	AskQueueStats(ctx context.Context, queue string) (QueueStats, error)
	AskActivity(ctx context.Context, queues []string) (Activity, error)
	AskConsumers(ctx context.Context, queue string) ([]model.ConsumerStats, error)
	AskCheck(ctx context.Context, ds []model.Declaration) error
	AskInbox(ctx context.Context, queue string) (first model.QueueID, n int, err error)
}

// AskerOf returns b if it is an Asker, as a client is. The queries of any other backend have short timeouts of their own, so they run
// through Within.
func AskerOf(b Backend) Asker {
	if a, ok := b.(Asker); ok {
		return a
	}
	return localAsker{b}
}

// Within calls f, which takes no context, and waits for it until ctx ends. The error is then that of ctx. running reports whether f
// continues in the background, so f must end by itself and must not use what the caller owns. f is not called if ctx has already ended.
// It runs on the caller's goroutine unless source can wait for the network.
func Within[T any](ctx context.Context, source Source, f func() (T, error)) (result T, running bool, err error) {
	if err := ctx.Err(); err != nil {
		return result, false, err
	}
	if !source.Traits().Waits || ctx.Done() == nil {
		result, err = f()
		return result, false, err
	}
	type outcome struct {
		result T
		err    error
	}
	done := make(chan outcome, 1)
	go func() { // ends with f; nothing waits for it beyond ctx
		result, err := f()
		done <- outcome{result, err}
	}()
	got, known := chans.Await(ctx, done)
	if !known {
		return result, true, ctx.Err()
	}
	return got.result, false, got.err
}

type localAsker struct{ b Backend }

func ask[T any](ctx context.Context, a localAsker, f func() (T, error)) (T, error) {
	result, _, err := Within(ctx, a.b, f)
	return result, err
}

func (a localAsker) AskTopology(context.Context) (*topology.Topology, model.SessionID, error) {
	t, session := a.b.Topology()
	return t, session, nil
}

func (a localAsker) AskStats(ctx context.Context) (Stats, error) {
	return ask(ctx, a, func() (Stats, error) { return a.b.Stats(), nil })
}

func (a localAsker) AskQueueStats(ctx context.Context, queue string) (QueueStats, error) {
	return ask(ctx, a, func() (QueueStats, error) {
		if stats, ok := a.b.QueueStats(queue); ok {
			return stats, nil
		}
		return QueueStats{}, engine.ErrNotFound
	})
}

func (a localAsker) AskActivity(_ context.Context, queues []string) (Activity, error) {
	return a.b.Activity(queues), nil
}

func (a localAsker) AskConsumers(ctx context.Context, queue string) ([]model.ConsumerStats, error) {
	return ask(ctx, a, func() ([]model.ConsumerStats, error) { return a.b.Consumers(queue), nil })
}

func (a localAsker) AskCheck(ctx context.Context, ds []model.Declaration) error {
	_, err := ask(ctx, a, func() (struct{}, error) { return struct{}{}, a.b.Check(ds) })
	return err
}

func (a localAsker) AskInbox(ctx context.Context, queue string) (model.QueueID, int, error) {
	type inbox struct {
		first model.QueueID
		n     int
	}
	in, err := ask(ctx, a, func() (in inbox, err error) {
		in.first, in.n, err = a.b.FindInbox(queue)
		return in, err
	})
	return in.first, in.n, err
}
