package embedded

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/replica"
)

// cycleCheckInterval is how often a node looks for cycles while its handlers wait at full queues.
const cycleCheckInterval = 100 * time.Millisecond

// cycleBreaker ends the deadlocks of handlers on different nodes, which wait at each other's full queues. No node sees such a cycle by
// itself, so those with waiting handlers exchange their waits through the leader of the metadata group.
type cycleBreaker struct {
	broker  *Broker
	cancel  context.CancelFunc
	stopped chan struct{} // nil in a single process
}

func startCycleBreaker(b *Broker) *cycleBreaker {
	c := &cycleBreaker{broker: b}
	if b.Mode.Alone() {
		return c
	}
	ctx, cancel := context.WithCancel(b.Running)
	c.cancel = cancel
	c.stopped = make(chan struct{})
	go c.run(ctx) // stop ends it and waits
	return c
}

func (c *cycleBreaker) stop() {
	if c.stopped != nil {
		c.cancel()
		<-c.stopped
	}
}

func (c *cycleBreaker) run(ctx context.Context) {
	defer close(c.stopped)
	waits := &c.broker.HandlerWaits
	for ctx.Err() == nil {
		chans.Await(ctx, waits.Changed)
		for sleep(ctx, c.broker.Clock, cycleCheckInterval) && waits.Age() {
			c.check(ctx)
		}
	}
}

func (c *cycleBreaker) check(ctx context.Context) {
	b := c.broker
	b.Replicas.First.Backpressure.ExchangeHandlerWaits(ctx)
	if !b.HandlerWaits.InCycle() {
		return
	}
	for _, r := range b.Replicas.All() {
		r.Backpressure.Exceed(func(p replica.BlockedPublish) bool {
			h, ok := p.(blockedHandler)
			return ok && h.target.exceeds()
		})
	}
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, c *clock.Keeper, d time.Duration) bool {
	if d > 0 {
		due := make(chan struct{})
		stop := c.AfterFunc(d, func() { close(due) })
		defer stop()
		chans.Await(ctx, due)
	}
	return ctx.Err() == nil
}
