package bourse

import "context"

// Limits of a PublishAtomic and of an AckAndPublish. The messages of one call are one record of the log, and reading
// any of them reads the whole record.
const (
	MaxAtomicMessages = 255
	MaxAtomicBytes    = 4 << 20 // of all messages together, as they are stored; a single message may be larger
)

// PublishAtomic publishes all messages of ms or none, in one commit. They become durable and visible to consumers
// together, and after a crash either all are there or none. Within each queue they are in the order of ms.
// PublishBatch, in contrast, has a separate outcome for each message.
//
// If one message is refused the error is an *AtomicError, which names it and matches the reason: an *InvalidError,
// ErrUnroutable, ErrNotFound, ErrNoExchange or ErrQueueFull. PublishAtomic does not wait for room in a full queue, even if
// Queue.Overflow is Block, and takes free room ahead of the publishes that wait. A message that no queue gets is refused,
// or dropped and counted, as by Publish.
//
// Other errors are about all messages together: an *InvalidError if they exceed MaxAtomicMessages or MaxAtomicBytes;
// ErrNotAtomic if their queues do not share one log, because some are transient or, in a cluster, they are not of one
// Queue.AtomicSet; and those of Publish.
//
// ErrUnknownOutcome means that either all or none are stored: try again with the same Message.IDs.
func (b *Broker) PublishAtomic(ctx context.Context, ms []Message) error {
	if err := b.backend.PublishAtomic(ctx, plainMessages(ms)); err != nil {
		return errorf("publish %d messages atomically: %w", len(ms), err)
	}
	return nil
}
