package app

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Symfony and Laravel delay a retry in a queue without consumers. They declare it before each publish, its messages expire into the queue
// of the job, and the queue itself expires some seconds later. However long a fault lasts, the messages must leave before it does.

const (
	// DelayQueue is that queue, and the name of its stream.
	DelayQueue = "delay"

	delayMargin = 10 * time.Second // from the TTL to the expiry of the queue
)

func (p *Plan) delayQueue() bourse.Queue {
	return bourse.Queue{
		Name: DelayQueue, TTL: p.DelayTTL, Expires: p.DelayTTL + delayMargin, DeadLetter: bourse.DeadLetter{RoutingKey: DeadLetters},
	}
}

func (a *app) startDelays(ctx context.Context) {
	s := stream{name: DelayQueue, method: Enqueue, targets: []string{DelayQueue}}
	a.paced(ctx, func(call int) {
		began := time.Now()
		if err := a.broker.Declare(ctx, a.Plan.delayQueue()); err != nil {
			a.expect("Declare of "+DelayQueue, err)
			return
		}
		p := a.compose(s, call)
		a.emitFor(p, history.Tried, "")
		expiry := time.AfterFunc(max(a.Plan.delayQueue().Expires-time.Since(began), time.Nanosecond), func() {
			a.emit(history.Event{Kind: history.Outlives, Queue: DeadLetters, Name: p.name})
		})
		err := a.broker.Publish(ctx, p.Message)
		expiry.Stop()
		if !errors.Is(err, bourse.ErrUnroutable) { // the queue has expired during an outage between the two calls
			a.expect("a publish to "+DelayQueue, err)
		}
		// A message that was stored long after the declaration may rightly be deleted with its queue.
		if err == nil && time.Since(began) < delayMargin/2 {
			a.emitFor(p, history.Confirmed, "")
			a.emit(history.Event{Kind: history.Served, Name: DelayQueue, At: began})
		}
	})
}
