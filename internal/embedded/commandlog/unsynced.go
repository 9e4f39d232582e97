package commandlog

import (
	"context"

	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
)

// The log of a single process applies publishes before their fsync; see localengine.Early. So the machine can have messages that a power
// cut would lose. Whatever hands a message to a user, or to another log, must first check it with one of these methods.

// Unsynced returns the first command that may be applied and not yet durable. Messages with a lower Ref are durable.
func (l *Log) Unsynced() logapi.Ref {
	if l.local == nil {
		return localengine.AllDurable
	}
	return l.local.Unsynced()
}

// HasUnsynced reports whether any applied command waits for its fsync.
func (l *Log) HasUnsynced() bool { return l.Unsynced() != localengine.AllDurable }

// AwaitDurable returns nil when the applied command at ref is durable. The error is that of ctx, or ErrStorage if its fsync has failed.
func (l *Log) AwaitDurable(ctx context.Context, ref logapi.Ref) error {
	if ref < l.Unsynced() {
		return nil
	}
	return l.local.AwaitDurable(l.env.Guard.Shield(ctx), ref)
}
