package availability

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/backend"
)

// Reader reads the statistics and declarations of a broker for one request. Like a bufio.Scanner it keeps its first error, and returns
// empty results from then on. So the caller must check Err before it shows a result. A Reader is safe for concurrent use.
type Reader struct {
	b      *bourse.Broker // fixed, like ctx and cancel
	ctx    context.Context
	cancel context.CancelFunc

	mu  sync.Mutex // guards err; leaf lock
	err error
}

// NewReader returns a Reader, and the context for the request's other calls. That context also ends when a read fails, so that no change
// is based on an empty result. The caller must call Close.
func NewReader(ctx context.Context, b *bourse.Broker) (*Reader, context.Context) {
	r := &Reader{b: b}
	r.ctx, r.cancel = context.WithCancel(ctx)
	return r, r.ctx
}

// Close ends the context of r.
func (r *Reader) Close() { r.cancel() }

// Err returns the error of the first read that has failed.
func (r *Reader) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// IsRemote reports whether the queues are in another process.
func (r *Reader) IsRemote() bool { return connectionOf(r.b) != nil }

// quorumWait is how long a read waits for the other nodes of a cluster. It is shorter than the wait for a server.
const quorumWait = 3 * time.Second

// Declarations is Broker.DeclarationsContext with limits on the waits for a server and for a quorum.
func Declarations(ctx context.Context, b *bourse.Broker) ([]bourse.Declaration, error) {
	source := backend.PartsOf(b).Backend
	brief, cancel := source.Briefly(ctx)
	defer cancel()
	if _, err := source.Topology(brief); err != nil { // A silent server must not pass for a lost quorum.
		return nil, err
	}
	return awaitQuorum(ctx, b, b.DeclarationsContext)
}

// awaitQuorum calls f, and fails with bourse.ErrNoQuorum if that takes longer than quorumWait.
func awaitQuorum[T any](ctx context.Context, b *bourse.Broker, f func(context.Context) (T, error)) (T, error) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := backend.PartsOf(b).Clock.AfterFunc(quorumWait, cancel)
	defer stop()
	result, err := f(limited)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		err = errUnconfirmed
	}
	return result, err
}

var errUnconfirmed = fmt.Errorf("%w: this node cannot tell what is declared", bourse.ErrNoQuorum)

func isMissing(err error) bool {
	return errors.Is(err, bourse.ErrNotFound) || errors.Is(err, bourse.ErrNoExchange)
}

// read calls f. ok is false after an error, and if what f looks for does not exist. Operators need answers most without a quorum, so a node
// of a cluster shows what it knows, and asks the others only before it says that something does not exist.
func read[T any](r *Reader, f func(context.Context) (T, error)) (result T, ok bool) {
	// The connection may seem intact, as when the server's process is suspended.
	ctx, cancel := backend.PartsOf(r.b).Backend.Briefly(r.ctx)
	defer cancel()
	err := CheckConnection(r.b)
	if err == nil {
		result, err = f(backend.LocalView(ctx))
	}
	if isMissing(err) {
		result, err = awaitQuorum(ctx, r.b, f)
	}
	if err == nil || isMissing(err) {
		return result, err == nil
	}
	if ctx.Err() != nil && r.ctx.Err() == nil {
		err = cmp.Or(Check(r.b), apierror.New("disconnected", "the broker is unreachable: its server does not respond"))
	}
	r.fail(err)
	return result, false
}

func (r *Reader) fail(err error) {
	r.mu.Lock()
	r.err = cmp.Or(r.err, err)
	r.mu.Unlock()
	r.cancel()
}

// Stats is Broker.StatsContext.
func (r *Reader) Stats() bourse.Stats {
	stats, _ := read(r, r.b.StatsContext)
	return stats
}

// QueueStats is Broker.QueueStatsContext.
func (r *Reader) QueueStats(queue string) (bourse.QueueStats, bool) {
	return read(r, func(ctx context.Context) (bourse.QueueStats, error) { return r.b.QueueStatsContext(ctx, queue) })
}

// Activity is Broker.ActivityContext.
func (r *Reader) Activity(queues ...string) bourse.Activity {
	activity, _ := read(r, func(ctx context.Context) (bourse.Activity, error) { return r.b.ActivityContext(ctx, queues...) })
	return activity
}

// Consumers is Broker.ConsumersContext.
func (r *Reader) Consumers(queue string) []bourse.ConsumerStats {
	all, _ := read(r, func(ctx context.Context) ([]bourse.ConsumerStats, error) { return r.b.ConsumersContext(ctx, queue) })
	return all
}

// Declarations is Broker.DeclarationsContext. It needs a quorum, because an export must not lack anything.
func (r *Reader) Declarations() []bourse.Declaration {
	if _, answers := read(r, backend.PartsOf(r.b).Backend.Topology); !answers {
		return nil
	}
	all, err := awaitQuorum(r.ctx, r.b, r.b.DeclarationsContext)
	if err != nil {
		r.fail(err)
	}
	return all
}

// Queue is Broker.QueueContext.
func (r *Reader) Queue(name string) (bourse.Queue, bool) {
	return read(r, func(ctx context.Context) (bourse.Queue, error) { return r.b.QueueContext(ctx, name) })
}

// Exchange is Broker.ExchangeContext.
func (r *Reader) Exchange(name string) (bourse.Exchange, bool) {
	return read(r, func(ctx context.Context) (bourse.Exchange, error) { return r.b.ExchangeContext(ctx, name) })
}

// DeadLetterQueues is Broker.DeadLetterQueuesContext.
func (r *Reader) DeadLetterQueues() map[string][]string {
	sources, _ := read(r, r.b.DeadLetterQueuesContext)
	return sources
}
