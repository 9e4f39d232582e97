package replica

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
)

// forConsumers implements consumer.Replica with the parts of r.
type forConsumers struct{ r *Replica }

// Of returns the replica that a consumer is attached to.
func Of(c *consumer.Consumer) *Replica {
	f, _ := c.Replica().(forConsumers) // assemble gives package consumer nothing else
	return f.r
}

func (f forConsumers) NewConsumerID() model.ConsumerID { return f.r.env.Mode.NewConsumer(f.r) }

func (f forConsumers) AwaitServing(ctx context.Context) error { return f.r.Leader.AwaitServing(ctx) }

func (f forConsumers) AwaitUnsealed(ctx context.Context, id model.QueueID) error {
	return f.r.Queues.AwaitUnsealed(ctx, id)
}

func (f forConsumers) PaceFor(ctx context.Context, prefetch int32) {
	f.r.LongCommands.paceFor(ctx, prefetch)
}

func (f forConsumers) FinishSteps(ctx context.Context, id model.QueueID) {
	f.r.LongCommands.Finish(ctx, id)
}

func (f forConsumers) ResetTimerLocked() { f.r.timer.resetLocked() }

func (f forConsumers) InboxHas(ctx context.Context, queue model.QueueID, id string) (bool, error) {
	return f.r.Jobs.inboxHas(ctx, queue, id)
}

func (f forConsumers) Value(ctx context.Context, queue model.QueueID, c model.ConsumerID, t backend.Ticket, handle string) (string, error) {
	return callValue.do(ctx, &f.r.Jobs, valueRequest{Delivery: unackedDelivery{queue, c, t}, Handle: handle})
}

func (f forConsumers) Carried(ctx context.Context, m *backend.Browsed) (model.Carried, error) {
	return f.r.Browser.Carried(ctx, m)
}

func (f forConsumers) Progress(ctx context.Context, queue model.QueueID, c model.ConsumerID, t backend.Ticket) (string, error) {
	return f.r.Jobs.progress(ctx, queue, c, t)
}

func (f forConsumers) Journal(
	ctx context.Context, queue model.QueueID, c model.ConsumerID, t backend.Ticket,
) (consumer.UnackedJournal, error) {
	return callJournal.do(ctx, &f.r.Jobs, unackedDelivery{queue, c, t})
}

func (f forConsumers) Peek(ctx context.Context, queue model.QueueID, p model.Position) (backend.Browsed, error) {
	return f.r.Browser.Peek(ctx, queue, p)
}

func (f forConsumers) Fetch(ctx context.Context, places []consumer.Place, bytes int64) ([][]byte, error) {
	return f.r.bodies.fetch(ctx, places, bytes)
}

func (f forConsumers) FetchFromLeader(p consumer.Place, size uint32, limit time.Duration) ([]byte, bool) {
	return f.r.bodies.fetchFromLeader(p, size, limit)
}

func (f forConsumers) Reloader(ref logapi.Ref, part uint8, size uint32) outbound.Reload {
	return f.r.bodies.reloader(ref, part, size)
}

func (f forConsumers) AwaitDeadLetters(ctx context.Context, id model.QueueID) {
	f.r.Queues.awaitDeadLetters(ctx, id)
}

func (f forConsumers) DeleteEnding(ctx context.Context, id model.QueueID) error {
	return f.r.env.On.DeleteEnding(ctx, id)
}
