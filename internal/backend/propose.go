package backend

import (
	"context"

	"github.com/boursemq/bourse/internal/machine"
)

// The limits of an atomic publish. Package bourse documents them.
const (
	MaxAtomicMessages = machine.MaxParts // each part of a transaction must have a number
	MaxAtomicBytes    = 4 << 20
)

// Proposer changes queues and declarations.
type Proposer interface {
	// PublishAtomic stores all messages in one commit, or none.
	PublishAtomic(ctx context.Context, ms []machine.Message) error
}
