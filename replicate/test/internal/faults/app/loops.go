package app

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Each process runs the guide's Subscribe loop on two queues. Nothing restarts such a loop, and it fails no message.

const (
	// QuickLoop is the queue whose consumers keep up with its publishers.
	QuickLoop = "loop-quick"
	// SlowLoop is the queue whose consumers always have a full prefetch buffer. The first failure dead-letters a message.
	SlowLoop = "loop-slow"

	// slowLoopHold is the time that a consumer of SlowLoop takes for a message.
	slowLoopHold = time.Second
	// DefaultPrefetch is that of Subscribe.
	DefaultPrefetch = 256
)

// Loops are the settings of that workload. The zero value turns it off.
type Loops struct {
	Quick, Slow  bourse.Queue
	SlowPrefetch int // 0 for the default
}

// Run reports whether the processes have the workload.
func (l Loops) Run() bool { return l.Quick.Name != "" }

func (l Loops) queues() []bourse.Queue {
	if !l.Run() {
		return nil
	}
	return []bourse.Queue{l.Quick, l.Slow}
}

func (a *app) startLoops(ctx context.Context) {
	for _, q := range a.Plan.Loops.queues() {
		prefetch := map[string]int{SlowLoop: a.Plan.Loops.SlowPrefetch}[q.Name]
		a.running.Go(func() { a.judgeLoopEnd(ctx, q.Name, a.loop(ctx, q.Name, prefetch)) })
	}
}

// loop is the function of docs/guide/publish-subscribe.md.
func (a *app) loop(ctx context.Context, queue string, prefetch int) error {
	sub, err := a.subscribeLoop(ctx, queue, prefetch)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // the shutdown of the broker must report a lost ack too
	for d, err := range sub.All(ctx) {
		if err != nil {
			return err
		}
		e := a.got(queue, d, 0)
		if queue == SlowLoop {
			a.emit(history.Event{Kind: history.Served, Name: queue})
			a.workSlowly(ctx)
		}
		a.emitAs(history.Acks, e)
		err = d.Ack()
		if err == nil {
			a.emitAs(history.Acked, e)
		} else if !errors.Is(err, bourse.ErrStaleDelivery) {
			return err
		}
	}
	return nil
}

// subscribeLoop tries again while the node is degraded. Such a node refuses new subscriptions, and keeps those that it has.
func (a *app) subscribeLoop(ctx context.Context, queue string, prefetch int) (*bourse.Subscription, error) {
	for {
		sub, err := a.broker.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: prefetch})
		if !errors.Is(err, bourse.ErrDiskFull) || !sleep(ctx, retryPause) {
			return sub, err
		}
	}
}

// workSlowly takes no time at the end of a run, when the queue must be emptied.
func (a *app) workSlowly(ctx context.Context) {
	hold, cancel := context.WithTimeout(ctx, slowLoopHold)
	defer cancel()
	a.modes.await(hold, func(m Mode) bool { return m.Quiet })
}

// judgeLoopEnd reports a loop that has ended before its broker.
func (a *app) judgeLoopEnd(ctx context.Context, queue string, err error) {
	closed := err == nil || errors.Is(err, bourse.ErrClosed) || errors.Is(err, bourse.ErrUnknownDelivery)
	if closed && !a.stopping.Load() {
		sleep(ctx, time.Minute) // a node that is removed first shuts its broker down, which takes its grace period, and then tells Run
	}
	if ctx.Err() == nil && !a.stopping.Load() && !a.hasFailed(err) {
		a.wrongf("I45 the loop on %s has ended, and its broker is open: %v", queue, err)
	}
}

// topUpSlowLoop publishes until SlowLoop has order.Count messages.
func (a *app) topUpSlowLoop(ctx context.Context, order Order) error {
	stats, err := a.broker.CurrentStats(ctx, SlowLoop)
	if err != nil {
		return err
	}
	s := stream{name: fmt.Sprint(SlowLoop, ".", order.ID), method: Batch, targets: []string{SlowLoop}}
	var all []*publication
	for number := stats.Ready + stats.Unacked; number < order.Count; number++ {
		p := a.compose(s, number)
		a.emitFor(p, history.Tried, "")
		all = append(all, p)
	}
	if len(all) == 0 {
		return nil
	}
	_, err = a.attempt(ctx, s, all)
	return err
}
