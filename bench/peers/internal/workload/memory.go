package workload

import (
	"context"
	"errors"
	"runtime/debug"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// backlogSteps is the number of equal parts in which the backlog is filled. Memory is read after each.
const backlogSteps = 10

// backlog fills a queue without a consumer, and then drains it. Each phase has a time limit. What is not drained by then must still be in
// the queue.
func backlog(ctx context.Context, t Target, o Options) (s results.Sample, err error) {
	debug.FreeOSMemory() // for an embedded system, whose process has run others before
	l := newTracker(1, o.Backlog)
	q := l.queues[0]
	s.Memory = []results.Point{{Bytes: t.Meter.Memory()}}
	for step := 1; step <= backlogSteps && !l.over.Load(); step++ {
		q.issued.Store(q.total())
		q.limit = int64(o.Backlog) * int64(step) / backlogSteps
		left := o.Limit - time.Duration(s.Seconds*float64(time.Second))
		publish := func() error { return t.publishFor(ctx, l, left, func(context.Context, *queueTracker, int64) {}) }
		if err := t.measure(&s, publish); err != nil {
			return s, err
		}
		s.Messages = l.total()
		s.Memory = append(s.Memory, results.Point{Count: s.Messages, Bytes: t.Meter.Memory()})
	}

	s.Drain = &results.Sample{}
	start := time.Now() // a consumer may deliver before Consume returns
	err = t.consuming(ctx, t.consumers(1), l.consume, func(settle func()) error {
		limited, cancel := context.WithTimeout(ctx, o.Limit/2)
		defer cancel()
		_ = q.await(limited, q.total()) // the rest is checked below
		settle()
		s.Drain.Messages = int(q.consumed.Load())
		s.Drain.Seconds = time.Since(start).Seconds()
		return ctx.Err()
	})
	if err != nil {
		return s, err
	}
	return s, t.purgeAtLeast(ctx, int(q.total()-q.consumed.Load()))
}

// idle measures the memory of a server before and after it has taken many connections.
func idle(ctx context.Context, t Target, o Options) (s results.Sample, err error) {
	server, ok := t.Client.(Server)
	if !ok {
		return s, errors.ErrUnsupported
	}
	// A server frees memory for a while after its start, and after each handshake.
	if err := pause(ctx, o.Duration); err != nil {
		return s, err
	}
	s.Memory = []results.Point{{Bytes: t.Meter.Memory()}}
	for range o.Connections {
		disconnect, err := server.Connect()
		if err != nil {
			return s, err
		}
		defer func() { _ = disconnect() }() // the measurement is complete by then
	}
	err = pause(ctx, o.Duration)
	s.Memory = append(s.Memory, results.Point{Count: o.Connections, Bytes: t.Meter.Memory()})
	return s, err
}
