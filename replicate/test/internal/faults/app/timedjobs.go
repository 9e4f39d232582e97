package app

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// A timed job takes from a moment to several leases. All processes with workloads have handlers to spare for them, so a job that its queue
// takes from one process starts in another at once. Clients get them first.

const (
	// TimedQueue has those jobs.
	TimedQueue = "timed"
	// Fleeting is a queue that exists only during one fault. At all other times the workers of the timed jobs wait for it.
	Fleeting = "fleeting"

	timedInterval = 2 * time.Second // between two jobs of a run
	timedHandlers = 32

	// One timed job in largeTimedOneIn travels in many pieces.
	largeTimedOneIn = 8
	largeTimedBytes = 400 << 10
)

var timedLengths = []time.Duration{50 * time.Millisecond, time.Second, 3 * time.Second, 6 * time.Second, 12 * time.Second, 25 * time.Second}

func isTimed(name string) bool { return strings.Contains(name, "."+TimedQueue+".") }

func (a *app) startTimedJobs(ctx context.Context) {
	s := stream{name: TimedQueue, method: Enqueue, targets: []string{TimedQueue}}
	a.paced(ctx, func(call int) {
		if !a.modes.get().Calm {
			a.publishOnce(ctx, s, call)
		}
		a.passTime(ctx, timedInterval*time.Duration(a.Plan.Slots))
	})
	var runs atomic.Int64
	handle := func(ctx context.Context, d *bourse.Delivery) error {
		if d.Queue == Fleeting {
			return nil
		}
		return a.runTimedJob(ctx, d, int(runs.Add(1)))
	}
	opts := bourse.WorkOptions{Concurrency: timedHandlers, Grace: grace, WaitForQueue: true}
	if a.Role == Client {
		opts.Priority = 1
	}
	a.running.Go(func() {
		a.keepCalling(ctx, "Work on "+TimedQueue, func() error {
			return a.broker.WorkQueues(ctx, map[string]int{TimedQueue: 1, Fleeting: 1}, handle, opts)
		})
	})
}

// passTime returns early when ctx ends, or when the run does.
func (a *app) passTime(ctx context.Context, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	a.modes.await(ctx, func(m Mode) bool { return m.Quiet })
}

func (a *app) runTimedJob(ctx context.Context, d *bourse.Delivery, run int) error {
	e := a.got(TimedQueue, d, 0)
	e.Run = run
	a.emitAs(history.Starts, e)
	a.passTime(ctx, timedLengths[draws(e.Name+TimedQueue).Uint64()%uint64(len(timedLengths))])
	if ctx.Err() != nil {
		e.Text = context.Cause(ctx).Error()
		a.emitAs(history.Loses, e)
		return ctx.Err()
	}
	a.emitAs(history.Completes, e)
	a.emitAs(history.Acks, e)
	return nil
}

// setFleeting declares or deletes that queue.
func (a *app) setFleeting(ctx context.Context, exists bool) error {
	return retry(ctx, func() error {
		if exists {
			return a.broker.Declare(ctx, lasting(Fleeting, ""))
		}
		return a.broker.Delete(ctx, lasting(Fleeting, ""))
	})
}

// The transfer of a slow job takes longer than a lease.
const (
	slowQueue          = "slow"
	slowJobBytes       = 3 << 20
	slowBytesPerSecond = 256 << 10
)

// The simulated network has no limit on its throughput, so a server may have megabytes in flight, which no lease survives on the slow link.
// The link therefore has the speed of a real one first, until the server has forgotten its earlier window. That can take a whole lease:
// a lower measurement within the first half keeps the window, which then expires after another half.
const (
	ordinaryBytesPerSecond = 4 << 20
	ordinaryFor            = 11 * time.Second
)

// receiveSlowly publishes a large job, and consumes it over a slow link. Its first delivery must arrive.
func (a *app) receiveSlowly(ctx context.Context, order Order) error {
	body := sizedBody(fmt.Sprint(slowQueue, order.ID), slowJobBytes)
	if err := a.broker.Declare(ctx, lasting(slowQueue, "")); err != nil {
		return err
	}
	a.traps.bytesPerSecond.Store(ordinaryBytesPerSecond)
	defer a.traps.bytesPerSecond.Store(0)
	if !sleep(ctx, ordinaryFor) {
		return ctx.Err()
	}
	if _, err := a.broker.Enqueue(ctx, slowQueue, bourse.Message{Body: body}); err != nil {
		return err
	}
	a.traps.bytesPerSecond.Store(slowBytesPerSecond)
	return a.receiveWide(ctx, slowQueue, body)
}
