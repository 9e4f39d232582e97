package bourse

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/jobs/pool"
)

// Middleware wraps a Handler, as in net/http. It is called once, when a Work starts. The Handler that it returns runs for each message, and
// its results and panics are treated like those of next.
type Middleware func(next Handler) Handler

// MiddlewareChain is an immutable list of Middleware, created by Chain. WorkOptions holds a pointer to it so as to stay comparable.
type MiddlewareChain struct{ all []Middleware }

// Chain combines middleware for WorkOptions.Middleware. The first is the outermost: it sees the message first and the result last.
//
//	opts := bourse.WorkOptions{Middleware: bourse.Chain(bourse.Logging(logger), bourse.Metrics(), withTenant)}
func Chain(middleware ...Middleware) *MiddlewareChain {
	return &MiddlewareChain{slices.Clone(middleware)}
}

// Wrap applies the chain to h, and is itself a Middleware. A nil chain is empty. It returns nil if h, a Middleware or its result is nil.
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

// wrap is Wrap with an error in place of a panic or a nil result.
func (b *Broker) wrap(c *MiddlewareChain, queue string, h Handler) (Handler, error) {
	if err := b.guard.Call("a Middleware", queue, "", func() { h = c.Wrap(h) }); err != nil {
		return nil, err
	}
	if h == nil {
		return nil, engine.Invalid("WorkOptions.Middleware", "contains a Middleware that is nil or returns nil")
	}
	return h, nil
}

// errNoReturn stands for the result of a handler that neither returned nor panicked.
var errNoReturn = errors.New("the handler called runtime.Goexit")

// observed returns a Middleware that reports the outcome of each call. It reads the delivery first, since the handler may modify it.
func observed(report func(ctx context.Context, j observation)) Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, d *Delivery) error {
			clock := d.clock()
			j := observation{b: d.b, queue: d.Queue, id: d.ID, attempt: d.Failures + 1, kind: d.Kind(), err: errNoReturn}
			begin := clock.Time()
			defer func() {
				if p := recover(); p != nil {
					j.err = errors.New(guard.Panicked(guard.Printed(p)))
					defer panic(p) // the stack still has the frames of the original panic, for Work to log
				}
				j.took = clock.Time().Sub(begin)
				j.end, j.err = d.unacked.Outcome(j.err)
				if j.err != nil {
					j.exceeded = d.unacked.ExceededLimit()
				}
				report(ctx, j)
			}()
			j.err = next(ctx, d)
			return j.err
		}
	}
}

// observation is one call of a handler.
type observation struct {
	b               *Broker // nil if a test constructed the Delivery
	queue, id, kind string
	attempt         int
	took            time.Duration
	err             error
	exceeded        string // the timeout or deadline that has passed, if any
	end             pool.JobEnd
}

// Logging returns a Middleware that logs the outcome of each handler call, even if the handler settled the delivery itself:
//
//   - "job done" at Info: acked.
//   - "job failed" at Warn: nacked, rejected or past its ack deadline.
//   - "job released" at Info: requeued without a failure, by Delivery.Release or because the Work is stopping.
//   - "job suspended" at Info: a durable job sleeps, or waits for a signal.
//   - "job aborted" at Info: removed by Broker.Abort or Cancel.
//   - "job put back" at Debug: requeued because Mux has no handler for its kind.
//
// The attributes are queue, kind, id, attempt, took and, after an error or a panic, err. After a timeout, exceeded names the limit. A nil
// logger means slog.Default. The logger is called on the handler's goroutine with the handler's context, after the handler returns.
func Logging(logger *slog.Logger) Middleware {
	return observed(func(ctx context.Context, j observation) {
		level, text := slog.LevelInfo, "job done"
		switch j.end {
		case pool.EndDone:
		case pool.EndFailed, pool.EndRejected:
			level = slog.LevelWarn
			text = "job failed"
		case pool.EndReleased:
			text = "job released"
		case pool.EndSuspended:
			text = "job suspended"
		case pool.EndAborted:
			text = "job aborted"
		case pool.EndUnknownKind:
			level = slog.LevelDebug
			text = "job put back"
		}
		log := cmp.Or(logger, slog.Default())
		if !log.Enabled(ctx, level) {
			return
		}
		attrs := []slog.Attr{
			slog.String("queue", j.queue), slog.String("kind", j.kind[:min(len(j.kind), MaxNameBytes)]), slog.String("id", j.id),
			slog.Int("attempt", j.attempt), slog.Duration("took", j.took),
		}
		if j.err != nil && j.end != pool.EndUnknownKind {
			attrs = append(attrs, slog.Any("err", j.err))
		}
		if j.exceeded != "" {
			attrs = append(attrs, slog.String("exceeded", j.exceeded))
		}
		log.LogAttrs(ctx, level, text, attrs...)
	})
}

// Recover returns a Middleware that turns a panic into an error, so that the middleware before it in a Chain sees the panic as it sees any
// failure. The error has the value, file and line of the panic, and Options.Logger gets the stack. Work itself needs no Recover.
//
//	opts := bourse.WorkOptions{Middleware: bourse.Chain(reportErrors, bourse.Recover())}
func Recover() Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, d *Delivery) (err error) {
			j := jobhealth.Job{Queue: d.Queue, ID: d.ID, Attempt: d.Failures + 1}
			defer func() {
				if p := recover(); p != nil {
					err = errors.New(guard.Panicked(guard.Printed(p)))
					if d.b != nil {
						pool.LogPanic(d.b.log, j, err.Error(), d.unacked.NotePanic())
					}
				}
			}()
			return next(ctx, d)
		}
	}
}

// Timeout returns a Middleware that ends the handler's context with context.DeadlineExceeded after limit, by the broker's clock. Unlike
// WorkOptions.Timeout, it can wrap a single handler of a Mux, and excludes the time spent in outer middleware.
//
// It extends a short ack deadline as WorkOptions.Timeout does. A shorter WorkOptions.Timeout still applies, and Message.Timeout overrides
// limit. A limit of 0 or less means no timeout.
func Timeout(limit time.Duration) Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, d *Delivery) error {
			if limit <= 0 || d.Timeout > 0 {
				return next(ctx, d)
			}
			return d.unacked.Within(ctx, d.clock(), limit, func(ctx context.Context) error { return next(ctx, d) })
		}
	}
}

// Metrics returns a Middleware that records the outcomes and run times of handlers per queue and kind. Read them from Activity.Kinds, or
// export them to Prometheus with admin.Metrics. Per-queue metrics do not need this middleware.
func Metrics() Middleware {
	return observed(func(_ context.Context, j observation) {
		if j.b != nil {
			j.b.kinds.add(&j)
		}
	})
}
