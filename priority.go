package bourse

// This file has what refines the priority levels of a queue, which Queue.Priorities and Message.Priority select. The choice of the level
// that delivers next is in internal/machine/priority.go, and internal/machine/backlog holds the ready messages of each level.

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// Fairness protects the lower levels of a priority queue from starvation. The zero value is strict priority: a level is served only while
// all higher levels are empty. Both rules look at the head of each level, which is its oldest message or, with message groups, the first
// message of the next group in the rotation.
type Fairness struct {
	// LowerOneIn gives one in every LowerOneIn deliveries to the next lower non-empty level. Levels below that one gain nothing; use Aging
	// for them. The range is 2 to MaxLowerOneIn, and the default, 0, is off.
	LowerOneIn int
	// Aging raises a message by one level for each such period that it has been in the queue, including delays. Within a level the oldest
	// message goes first. After (Priorities-1-level) × Aging a message is at the highest level, where only older messages and the
	// deliveries of LowerOneIn precede it. The maximum is MaxDelay, and the default, 0, is off.
	Aging time.Duration
}

// MaxLowerOneIn is the maximum of Fairness.LowerOneIn.
const MaxLowerOneIn = 1_000_000

// SetPriority moves a ready or delayed message to another priority level of its queue, at its position by arrival, and returns when that is
// durable. Deliveries and other queues still see the original Message.Priority.
//
// Errors: ErrNotWaiting; ErrPrecondition for a dead letter in a queue without Priorities; and those of Cancel.
func (b *Broker) SetPriority(ctx context.Context, l Locator, priority uint8) error {
	c := backend.Change{What: model.ChangePriority, Priority: priority}
	return l.describe("set the priority of", b.change(ctx, l.plain(), c))
}
