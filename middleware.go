package bourse

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/pool"
)

// Middleware wraps a Handler, as in net/http. It is called once, when a Work starts. The Handler that it returns runs for
// each message, and its result and its panics count as those of next would.
type Middleware func(next Handler) Handler

// MiddlewareChain is a list of Middleware, made by Chain. It never changes. WorkOptions has a pointer to one, and not the
// list itself, so that options can be compared with ==.
type MiddlewareChain struct{ all []Middleware }

// Chain returns middleware for WorkOptions.Middleware. The first is the outermost: it gets a message first, and the result
// last.
//
//	opts := bourse.WorkOptions{Middleware: bourse.Chain(bourse.Logging(logger), bourse.Metrics(), withTenant)}
func Chain(middleware ...Middleware) *MiddlewareChain {
	return &MiddlewareChain{slices.Clone(middleware)}
}

// Wrap returns h within the middleware of c, so it is a Middleware itself. A nil c is empty. The result is nil if h or a
// Middleware is nil, or if one returns nil.
func (c *MiddlewareChain) Wrap(h Handler) Handler {
	if c == nil {
		return h
	}
	for _, m := range slices.Backward(c.all) {
		if h == nil || m == nil {
			return nil
		}
		h = m(h)
	}
	return h
}

// wrap is Wrap for a Work.
func (b *Broker) wrap(c *MiddlewareChain, queue string, h Handler) (Handler, error) {
	if err := b.guard.Call("a Middleware", queue, "", func() { h = c.Wrap(h) }); err != nil {
		return nil, err
	}
	if h == nil {
		return nil, engine.Invalid("WorkOptions.Middleware", "has one that is nil, or that returns nil")
	}
	return h, nil
}

// clock is that of the broker of d, or the system's if a test has made d.
func (d *Delivery) clock() *clock.Keeper {
	if d.b == nil {
		return clock.New(nil, nil)
	}
	return d.b.clock
}

// errNoReturn is the result of a handler that has none. Work logs the panic itself, with its stack.
var errNoReturn = errors.New("the handler panicked, or ended its goroutine")

// observed returns a Middleware that reports how each call has ended. j has what the delivery said before the call.
func observed(report func(ctx context.Context, j observation)) Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, d *Delivery) error {
			clock := d.clock()
			j := observation{b: d.b, queue: d.Queue, id: d.ID, attempt: d.Failures + 1, kind: d.Kind(), err: errNoReturn}
			begin := clock.Time()
			defer func() {
				j.took = clock.Time().Sub(begin)
				j.end, j.err = d.lease.Outcome(j.err)
				report(ctx, j)
			}()
			j.err = next(ctx, d)
			return j.err
		}
	}
}

// observation is one call of a handler.
type observation struct {
	b               *Broker // nil if a test has made the delivery
	queue, id, kind string
	attempt         int
	took            time.Duration
	err             error
	end             pool.JobEnd
}

// Logging returns a Middleware that writes one record for each call of a handler, when it has returned. The record says
// what has happened to the job, also if the handler has settled the delivery itself:
//
//   - "job done" at Info: it was acked.
//   - "job failed" at Warn: it was nacked or rejected, or missed its deadline.
//   - "job released" at Info: it was requeued without a failure, by Delivery.Release or because the Work stops.
//   - "job aborted" at Info: Broker.Abort or Cancel has removed it.
//   - "job put back" at Debug: Mux does not know its kind.
//
// The attributes are queue, kind, id, attempt, took and, if there is an error, err. A nil logger is slog.Default. It is
// called on the goroutine of the handler, with its ctx.
func Logging(logger *slog.Logger) Middleware {
	return observed(func(ctx context.Context, j observation) {
		level, text := slog.LevelInfo, "job done"
		switch j.end {
		case pool.EndDone:
		case pool.EndFailed, pool.EndRejected:
			level, text = slog.LevelWarn, "job failed"
		case pool.EndReleased:
			text = "job released"
		case pool.EndAborted:
			text = "job aborted"
		case pool.EndUnknownKind:
			level, text = slog.LevelDebug, "job put back"
		}
		attrs := []slog.Attr{
			slog.String("queue", j.queue), slog.String("kind", j.kind[:min(len(j.kind), MaxNameBytes)]), slog.String("id", j.id),
			slog.Int("attempt", j.attempt), slog.Duration("took", j.took),
		}
		if j.err != nil && j.end != pool.EndUnknownKind {
			attrs = append(attrs, slog.Any("err", j.err))
		}
		cmp.Or(logger, slog.Default()).LogAttrs(ctx, level, text, attrs...)
	})
}

// Timeout returns a Middleware that ends the ctx of a handler with context.DeadlineExceeded after limit, by the clock of
// the broker. Unlike WorkOptions.Timeout it can wrap one handler of a Mux, and leaves out the time of middleware before it.
//
// It extends the delivery as WorkOptions.Timeout does, if Queue.AckDeadline is too short. A shorter WorkOptions.Timeout
// still ends the ctx. A Message.Timeout overrides it, and a limit of 0 or less is none.
func Timeout(limit time.Duration) Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, d *Delivery) error {
			if limit <= 0 || d.Timeout > 0 {
				return next(ctx, d)
			}
			return d.lease.Within(ctx, d.clock(), limit, func(ctx context.Context) error { return next(ctx, d) })
		}
	}
}

// Metrics returns a Middleware that counts the results and times of handlers by queue and kind. Activity.Kinds has the
// figures, and admin.Metrics writes them for Prometheus. Those of whole queues are there without it.
func Metrics() Middleware {
	return observed(func(_ context.Context, j observation) {
		if j.b != nil {
			j.b.kinds.add(&j)
		}
	})
}
