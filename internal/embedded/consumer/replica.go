package consumer

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
)

// Replica is what consumers need from their replica, apart from its log and its state. Nothing here is called for an ordinary delivery or
// ack. At a proxy most of these methods call a host.
type Replica interface {
	// NewConsumerID returns an ID that was never used before, or 0 while this node has no session.
	NewConsumerID() model.ConsumerID
	// AwaitServing returns nil when consumers can attach on this node.
	AwaitServing(ctx context.Context) error
	// AwaitUnsealed returns when no DeleteIf holds a queue.
	AwaitUnsealed(ctx context.Context, id model.QueueID) error

	// PaceFor is called before a consumer gets a prefetch. If that could make commands long, it tells the machine to do their work in
	// steps.
	PaceFor(ctx context.Context, prefetch int32)
	// FinishSteps waits for the steps that commands have left in a queue.
	FinishSteps(ctx context.Context, id model.QueueID)
	// ResetTimerLocked says that the result of Set.NextRecallLocked may have changed.
	ResetTimerLocked()

	// InboxHas reports whether the inbox of a queue has a message ID.
	InboxHas(ctx context.Context, queue model.QueueID, id string) (bool, error)
	// Progress returns the encoded progress of an unacked delivery.
	Progress(ctx context.Context, queue model.QueueID, c model.ConsumerID, t backend.Ticket) (string, error)
	// Journal returns the journal of an unacked delivery, once that is durable.
	Journal(ctx context.Context, queue model.QueueID, c model.ConsumerID, t backend.Ticket) (UnackedJournal, error)
	// Value returns the value of a handle in that journal.
	Value(ctx context.Context, queue model.QueueID, c model.ConsumerID, t backend.Ticket, handle string) (string, error)
	// Carried returns what a result of Peek takes along into another queue.
	Carried(ctx context.Context, m *backend.Browsed) (model.Carried, error)
	// Peek returns the message at a position, with its content.
	Peek(ctx context.Context, queue model.QueueID, p model.Position) (backend.Browsed, error)

	// Fetch gets messages from a host, as its log stores them. bytes is about their size together. Fetch fails only if the first message
	// cannot be read, and leaves any later one empty that cannot.
	Fetch(ctx context.Context, places []Place, bytes int64) ([][]byte, error)
	// FetchFromLeader is Fetch for a host that cannot read its own copy. It gives up after limit, and at once if no other node leads.
	FetchFromLeader(p Place, size uint32, limit time.Duration) (stored []byte, ok bool)
	// Reloader returns a function that reads a body again, from the log or from a host.
	Reloader(ref logapi.Ref, part uint8, size uint32) outbound.Reload

	// AwaitDeadLetters returns when the dead letters of a queue have been forwarded, when ctx ends, or after an error.
	AwaitDeadLetters(ctx context.Context, id model.QueueID)
	// DeleteEnding deletes a queue if it has lost its last consumer or has expired, and waits for that.
	DeleteEnding(ctx context.Context, id model.QueueID) error
}

// Place says where a log has a message. It is sent to other nodes, so the names of its fields must not change.
type Place struct {
	Ref  logapi.Ref
	Part uint8
}

// Cluster is what consumers need to know about their node. A single process implements it too.
type Cluster interface {
	// SessionContext returns a context that ends with the session of a consumer, or when its lease lapses.
	SessionContext(model.ConsumerID) context.Context

	// OwnsDelivery reports whether a delivery with that ack deadline certainly still belongs to a consumer in the session of this node.
	OwnsDelivery(consumer model.ConsumerID, deadline model.Instant) bool

	// UnlessDiskFull is that of commandlog.Cluster.
	UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error
}
