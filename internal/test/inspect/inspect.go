// Package inspect reads the statistics, declarations and messages of a broker for a test. A function that takes the test fails it after
// an error. It shows what a node of a cluster knows, without a quorum, and the last state of a closed broker in this process.
package inspect

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// OrPanic takes the place of the test where there is none, as in a child process.
var OrPanic testenv.T = panicking{}

type panicking struct{}

func (panicking) Errorf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (panicking) FailNow()                          {}

// read calls query. exists is false if its queue or exchange does not exist.
func read[R any](t testenv.T, b *bourse.Broker, query func(context.Context) (R, error)) (result R, exists bool) {
	ctx := backend.LocalView(context.Background())
	_, local := backend.PartsOf(b).Backend.(*embedded.Broker)
	if !local {
		var cancel context.CancelFunc
		ctx, cancel = testenv.Context(testenv.ScopeOf(t))
		defer cancel()
		ctx = backend.LocalView(ctx)
	}
	result, err := query(ctx)
	if errors.Is(err, bourse.ErrNotFound) || errors.Is(err, bourse.ErrNoExchange) {
		return result, false
	}
	require.NoError(t, err)
	return result, true
}

// Stats calls Broker.StatsContext.
func Stats(t testenv.T, b *bourse.Broker) bourse.Stats {
	result, _ := read(t, b, b.StatsContext)
	return result
}

// QueueStats calls Broker.QueueStatsContext.
func QueueStats(t testenv.T, b *bourse.Broker, queue string) (bourse.QueueStats, bool) {
	query := func(ctx context.Context) (bourse.QueueStats, error) { return b.QueueStatsContext(ctx, queue) }
	return read(t, b, query)
}

// Activity calls Broker.ActivityContext.
func Activity(t testenv.T, b *bourse.Broker, queues ...string) bourse.Activity {
	query := func(ctx context.Context) (bourse.Activity, error) { return b.ActivityContext(ctx, queues...) }
	result, _ := read(t, b, query)
	return result
}

// Consumers calls Broker.ConsumersContext.
func Consumers(t testenv.T, b *bourse.Broker, queue string) []bourse.ConsumerStats {
	query := func(ctx context.Context) ([]bourse.ConsumerStats, error) { return b.ConsumersContext(ctx, queue) }
	result, _ := read(t, b, query)
	return result
}

// Declarations calls Broker.DeclarationsContext.
func Declarations(t testenv.T, b *bourse.Broker) []bourse.Declaration {
	result, _ := read(t, b, b.DeclarationsContext)
	return result
}

// Queue calls Broker.QueueContext.
func Queue(t testenv.T, b *bourse.Broker, name string) (bourse.Queue, bool) {
	query := func(ctx context.Context) (bourse.Queue, error) { return b.QueueContext(ctx, name) }
	return read(t, b, query)
}

// Exchange calls Broker.ExchangeContext.
func Exchange(t testenv.T, b *bourse.Broker, name string) (bourse.Exchange, bool) {
	query := func(ctx context.Context) (bourse.Exchange, error) { return b.ExchangeContext(ctx, name) }
	return read(t, b, query)
}

// DeadLetterQueues calls Broker.DeadLetterQueuesContext.
func DeadLetterQueues(t testenv.T, b *bourse.Broker) map[string][]string {
	result, _ := read(t, b, b.DeadLetterQueuesContext)
	return result
}

// Check calls Broker.CheckContext with what the node knows.
func Check(b *bourse.Broker, declarations ...bourse.Declaration) error {
	return b.CheckContext(backend.LocalView(context.Background()), declarations...)
}

// Browser is a *bourse.Broker, or a type that embeds one.
type Browser interface {
	Browse(ctx context.Context, queue string, opts bourse.BrowseOptions) iter.Seq2[*bourse.Browsed, error]
}

// Find returns the first message with an ID in the order of Browse. Without one, it returns the error of an unreadable message, or
// ErrNotFound.
func Find(ctx context.Context, b Browser, queue, id string) (*bourse.Browsed, error) {
	missing := bourse.ErrNotFound
	for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
		switch {
		case m == nil:
			return nil, err
		case err != nil:
			missing = err
		case m.ID == id:
			return m, nil
		}
	}
	return nil, missing
}
