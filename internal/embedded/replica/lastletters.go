package replica

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// lastLettersWait bounds awaitDeadLetters, since a dead-letter queue may be full for good.
const lastLettersWait = 2 * time.Second

// awaitDeadLetters lets the dead letters of a queue leave before the end of this consumer deletes it. Otherwise a message that the consumer
// has just rejected would go with the queue. Those that cannot leave soon do, which is logged.
func (c *Consumer) awaitDeadLetters(ctx context.Context) {
	if !c.queue.DeadLetter.HasTarget() {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer c.env.Clock.AfterFunc(lastLettersWait, cancel)()
	if _, _, err := c.Replica.callUnlessStopped(ctx, Passing, machine.AppendTick); err != nil { // it comes behind the rejects
		return
	}
	if c.env.Mode.AnyNode() {
		_, _ = askForwarded.ask(ctx, c.Replica, c.queue.ID) // the queue ends after an error too
		return
	}
	c.env.On.Forward(ctx) // this needs no timer, so it also ends under a test clock
}

var askForwarded = newQuestion("forwarded", func(r *Replica, ctx context.Context, id model.QueueID) (none, error) {
	return none{}, r.await(ctx, func(m *machine.Machine) bool { return m.Queues[id] == nil || !m.Queues[id].HasDying() })
})
