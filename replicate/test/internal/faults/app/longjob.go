package app

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Each slot has a queue with one job that never ends. What a fault does to that job shows what it does to the jobs of a process: whether
// their handlers go on, and how many failures they count.

func (a *app) startLongJobs(ctx context.Context, slot int) {
	work := func(queue string, handler func() bourse.Handler) {
		a.keepCalling(ctx, "Work on "+queue, func() error {
			err := a.broker.Work(ctx, queue, handler(), bourse.WorkOptions{Concurrency: 1, Grace: grace})
			if a.Plan.Stubborn && strings.Contains(errorText(err), "handlers still run") { // a node that is removed shuts its broker down
				return nil
			}
			return err
		})
	}
	a.running.Go(func() { work(HeldQueue(slot), func() bourse.Handler { return a.newHolder(ctx) }) })
	a.running.Go(func() { work(Poison, func() bourse.Handler { return a.die }) })
}

// stubbornFor is how long the handler of Plan.Stubborn outlives its context. A new session takes less.
const stubbornFor = 5 * time.Second

// newHolder returns the handler of the long job for one call of Work, which must never run it twice at once.
func (a *app) newHolder(process context.Context) bourse.Handler {
	var running atomic.Int32
	return func(ctx context.Context, d *bourse.Delivery) error {
		if running.Add(1) > 1 {
			a.wrongf("I11 the long job runs twice at once, with a Concurrency of 1")
		}
		defer running.Add(-1)
		err := a.hold(ctx, d)
		for end := time.Now().Add(stubbornFor); a.Plan.Stubborn && time.Now().Before(end); {
			if a.stopping.Load() || !sleep(process, retryPause) {
				break
			}
		}
		return err
	}
}

// declare creates the queues and the long jobs.
func (a *app) declare(ctx context.Context) error {
	if err := a.broker.Declare(ctx, a.Plan.declarations()...); err != nil {
		return err
	}
	for slot := range a.Plan.Slots {
		if _, err := a.broker.Enqueue(ctx, HeldQueue(slot), bourse.Message{ID: "held"}); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) hold(ctx context.Context, d *bourse.Delivery) error {
	a.held.Store(d)
	a.emit(history.Event{Kind: history.Holds, Queue: d.Queue, Count: d.Deliveries, Failures: d.Failures})
	<-ctx.Done()
	cause := context.Cause(ctx)
	a.emit(history.Event{Kind: history.Cancelled, Queue: d.Queue, Count: d.Deliveries, Text: cause.Error()})
	if errors.Is(cause, remote.ErrDisconnected) || errors.Is(cause, bourse.ErrNoQuorum) {
		late, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		a.checkRefused("the ack of a cancelled job", d.AckSync(late))
	}
	return ctx.Err()
}

// ackLate acks a delivery of the long job that this process has lost, and may not know of that yet. If its handler has returned, the
// delivery is unknown.
func (a *app) ackLate(delivery int) {
	d := a.held.Load()
	if d == nil || d.Deliveries != delivery {
		return
	}
	if err := d.Ack(); !errors.Is(err, bourse.ErrUnknownDelivery) {
		a.checkRefused("a late ack", err)
	}
}

func (a *app) checkRefused(what string, err error) {
	if !errors.Is(err, bourse.ErrStaleDelivery) && !a.stopping.Load() {
		a.wrongf("I6 %s has returned %v, want ErrStaleDelivery", what, err)
	}
}

// die is the handler of a job that kills its process.
func (a *app) die(ctx context.Context, _ *bourse.Delivery) error {
	a.env.Exit(Exit{Reason: Poisoned})
	<-ctx.Done()
	return ctx.Err()
}
