package backend

import (
	"context"
	"io"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Maintainer has an operator's calls, on single messages, on the broker's files and on the members of its cluster. A change is durable
// when its call returns.
type Maintainer interface {
	// Change cancels, aborts, promotes, reschedules or reprioritizes a message.
	Change(ctx context.Context, l Locator, c Change) error
	// Replace stores new content for a ready or delayed message. It returns false if the message has changed since it was read.
	Replace(ctx context.Context, r Revision) (replaced bool, err error)
	// Replay moves dead letters, in order, back to the queues that last dead-lettered them. It returns an outcome for each, even on error.
	Replay(ctx context.Context, moves []Revision) ([]ReplayOutcome, error)

	// ControlSchedule pauses or resumes a schedule, or records a run that the caller publishes.
	ControlSchedule(ctx context.Context, c model.ScheduleChange) error

	// Disconnect ends the session of a client.
	Disconnect(ctx context.Context, client string) error

	// RemoveNode and SetVoters are the methods of direct.ClusterNode.
	RemoveNode(ctx context.Context, node uint64) error
	SetVoters(ctx context.Context, voters int) error
	// CancelRemoval is the method of direct.ClusterNode.
	CancelRemoval(ctx context.Context, node uint64) error
	// Rebalance and PauseMoves are the methods of direct.ClusterNode.
	Rebalance(ctx context.Context, replicas int) error
	PauseMoves(ctx context.Context, paused bool) error
	// PlanRevival and Revive are the methods of bourse.Broker.
	PlanRevival(ctx context.Context, queue string) (engine.RevivalPlan, error)
	Revive(ctx context.Context, queue, planID string) error

	// Backup streams an archive of the broker to w.
	Backup(ctx context.Context, w io.Writer) error
	// Compact shrinks the broker's directory.
	Compact(ctx context.Context) error
}

// Change is a model.Change that carries no content: ChangeCancel, ChangePromote, ChangePriority or ChangeReschedule.
type Change struct {
	What     model.ChangeKind
	Priority uint8
	Abort    bool
	Due      time.Time
}

// Revision is the content to store for a message that Browse or Peek has returned.
type Revision struct {
	Locator
	Ref     logapi.Ref // as it was read, to detect a concurrent change
	Message model.Message
	Deaths  []model.Death
}

// ReplayOutcome is the result of one move. It is zero if an error of the whole call prevented the move, or left its outcome unknown.
type ReplayOutcome struct {
	Moved   bool
	Skipped bool  // the message was delivered or removed meanwhile
	Failure error // why this message stays
}

type caughtUpKey struct{}

// CaughtUp returns the context for a Peek that need not wait for a quorum, since the caller has just done a Peek in the same queue or
// shard. The backend then knows every message that the caller could have seen before.
func CaughtUp(ctx context.Context) context.Context {
	return context.WithValue(ctx, caughtUpKey{}, true)
}

// IsCaughtUp reports whether ctx comes from CaughtUp.
func IsCaughtUp(ctx context.Context) bool { return ctx.Value(caughtUpKey{}) != nil }
