package bourse

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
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
	if err := b.protected("a Middleware", queue, "", func() { h = c.Wrap(h) }); err != nil {
		return nil, err
	}
	if h == nil {
		return nil, engine.Invalid("WorkOptions.Middleware", "has one that is nil, or that returns nil")
	}
	return h, nil
}

// clock is that of the broker of d, or the system's if a test has made d.
func (d *Delivery) clock() Clock {
	if d.loan.sub == nil {
		return newTimekeeper(nil)
	}
	return d.loan.sub.b.clock
}

// errNoReturn is the result of a handler that has none. Work logs the panic itself, with its stack.
var errNoReturn = errors.New("the handler panicked, or ended its goroutine")

// observed returns a Middleware that reports how each call has ended. j has what the delivery said before the call.
func observed(report func(ctx context.Context, j observation)) Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, d *Delivery) error {
			clock := d.clock()
			j := observation{job: job{d.Queue, d.ID, d.Failures + 1}, kind: d.Kind(), sub: d.loan.sub, err: errNoReturn}
			begin := clock.Now()
			defer func() {
				j.took = clock.Now().Sub(begin)
				report(ctx, j)
			}()
			j.err = next(ctx, d)
			return j.err
		}
	}
}

// observation is one call of a handler.
type observation struct {
	job
	kind string
	sub  *Subscription // nil if a test has made the delivery
	took time.Duration
	err  error
}

// Logging returns a Middleware that writes one record for each message, when its handler has returned: "job done" at
// Info, or "job failed" at Warn. The attributes are queue, kind, id, attempt, took and err. A message that Mux has put
// back is "job put back" at Debug. A nil logger is slog.Default. It is called on the goroutine of the handler, with its ctx.
func Logging(logger *slog.Logger) Middleware {
	return observed(func(ctx context.Context, j observation) {
		level, text := slog.LevelInfo, "job done"
		attrs := []slog.Attr{
			slog.String("queue", j.queue), slog.String("kind", j.kind[:min(len(j.kind), MaxNameBytes)]), slog.String("id", j.id),
			slog.Int("attempt", j.attempt), slog.Duration("took", j.took),
		}
		if errors.Is(j.err, ErrUnknownKind) {
			level, text = slog.LevelDebug, "job put back"
		} else if j.err != nil {
			level, text, attrs = slog.LevelWarn, "job failed", append(attrs, slog.Any("err", j.err))
		}
		cmp.Or(logger, slog.Default()).LogAttrs(ctx, level, text, attrs...)
	})
}

// Timeout returns a Middleware that ends the ctx of a handler with context.DeadlineExceeded after limit, by the clock of
// the broker. Unlike WorkOptions.Timeout it can wrap one handler of a Mux, and leaves out the time of middleware before it.
// It never makes the time longer. A Message.Timeout counts instead of it, and a limit of 0 or less is none.
func Timeout(limit time.Duration) Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, d *Delivery) error {
			if limit <= 0 || d.Timeout > 0 {
				return next(ctx, d)
			}
			t := newTimeLimit(context.WithoutCancel(ctx), d.clock(), limit, true)
			t.move(t.most)
			defer t.end(nil)
			follow := func() {
				if errors.Is(ctx.Err(), context.DeadlineExceeded) {
					t.expire(0)
				} else {
					t.end(context.Cause(ctx))
				}
			}
			if ctx.Err() != nil {
				follow()
			}
			defer context.AfterFunc(ctx, follow)()
			return next(shortened{t, ctx}, d)
		}
	}
}

// shortened is the ctx of a handler behind Timeout.
type shortened struct {
	*timeLimit
	outer context.Context
}

// Deadline implements context.Context: the earlier of the two ends.
func (s shortened) Deadline() (time.Time, bool) {
	if outer, ok := s.outer.Deadline(); ok && outer.Before(s.most) {
		return outer, true
	}
	return s.most, true
}

// Metrics returns a Middleware that counts the results and times of handlers by queue and kind. Activity.Kinds has the
// figures, and admin.Metrics writes them for Prometheus. Those of whole queues are there without it.
func Metrics() Middleware {
	return observed(func(_ context.Context, j observation) {
		if j.sub != nil {
			j.sub.b.meters.kinds.add(&j)
		}
	})
}

// KindActivity is what the Middleware Metrics has counted for one kind in one queue, in this process.
type KindActivity struct {
	Queue, Kind string
	Done        uint64 // handlers that returned nil
	Failed      uint64 // those that returned another error than the two below, or panicked
	Rejected    uint64 // those that returned Reject
	Unknown     uint64 // messages that Mux has put back; they are counted under OtherKinds
	// Handled has the times that handlers took, without those of Unknown.
	Handled Histogram
}

const (
	// MaxMeasuredKinds is how many entries of Activity.Kinds a broker makes. Further ones are summed up in one whose Queue and
	// Kind are OtherKinds.
	MaxMeasuredKinds = 500
	// OtherKinds stands for the kinds that have no KindActivity of their own.
	OtherKinds = "bourse.other"
)

// kindMeters has the figures of Activity.Kinds.
type kindMeters struct {
	mu  sync.Mutex // guards all; leaf lock
	all map[queueKind]*KindActivity
}

func (m *kindMeters) add(j *observation) {
	unknown, rejected := errors.Is(j.err, ErrUnknownKind), errors.As(j.err, new(rejection)) // these run code of the user
	key := queueKind{j.queue, j.kind}
	if unknown {
		key.kind = OtherKinds
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.all[key]
	if a == nil {
		a = m.makeLocked(queueKindOf(key.queue, key.kind))
	}
	switch {
	case unknown:
		a.Unknown++
		return
	case rejected:
		a.Rejected++
	case j.err != nil:
		a.Failed++
	default:
		a.Done++
	}
	a.Handled.h.Add(j.took, 1)
}

func (m *kindMeters) makeLocked(key queueKind) *KindActivity {
	if m.all == nil {
		m.all = map[queueKind]*KindActivity{}
	}
	if m.all[key] == nil && len(m.all) >= MaxMeasuredKinds {
		key = queueKind{OtherKinds, OtherKinds}
	}
	if m.all[key] == nil {
		m.all[key] = &KindActivity{Queue: key.queue, Kind: key.kind}
	}
	return m.all[key]
}

// read returns the figures by queue and kind.
func (m *kindMeters) read() (all []KindActivity) {
	m.mu.Lock()
	for _, a := range m.all {
		all = append(all, *a)
	}
	m.mu.Unlock()
	slices.SortFunc(all, func(a, b KindActivity) int { return cmp.Or(cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Kind, b.Kind)) })
	return all
}
