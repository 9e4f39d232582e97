package engine

import (
	"context"
	"errors"
)

// Resizer is an optional extension of Monitor whose members can change. Its methods may be called concurrently.
type Resizer interface {
	Monitor
	// Remove starts to remove a member, running or not. It returns nil once the request is durable; Report shows the progress. Errors:
	// ErrNotFound, ErrUnsafeChange, ErrNoQuorum, ErrClosed, or an *InvalidError if the members of this cluster are fixed.
	Remove(ctx context.Context, node uint64) error
	// SetVoters sets how many members vote. It returns nil once the number is durable. Errors are those of Remove.
	SetVoters(ctx context.Context, voters int) error
	// OnRemoval registers the function that shuts the broker down when this node is removed. It is called at most once, on a goroutine of
	// its own, and must close the engine.
	OnRemoval(shutdown func(context.Context) error)
}

// RemovalCanceller is an optional extension of Resizer.
type RemovalCanceller interface {
	Resizer
	// CancelRemoval keeps a member whose removal was asked for, and returns nil once that is durable, or if there is no such removal.
	// Errors: ErrRemovalFinal, ErrOldMember, and those of Remove.
	CancelRemoval(ctx context.Context, node uint64) error
}

// ErrRemovalFinal rejects the cancellation of a removal that has passed the point of no return.
var ErrRemovalFinal = errors.New("bourse: the removal can no longer be cancelled")

// ErrUnsafeChange rejects a change of the members after which too few voters would be running to form a majority. Nothing was changed.
var ErrUnsafeChange = errors.New("bourse: the change would cost the majority")

// MemberRole says whether a member is one of the voters.
type MemberRole string

// The roles of a member.
const (
	RoleVoter MemberRole = "voter" // counts towards the majority
	RoleSpare MemberRole = "spare" // serves calls, but does not vote in the metadata group; it takes the place of a voter that leaves
)

// MemberStage says which change of the membership a member is going through. It is empty if there is none.
type MemberStage string

// The stages of a member. If several apply, it has the last of them.
const (
	StagePromoting MemberStage = "promoting" // it is becoming a voter
	StageDemoting  MemberStage = "demoting"  // it is becoming a spare
	StageLeaving   MemberStage = "leaving"   // it waits to be removed, which can still be cancelled
	StageRemoving  MemberStage = "removing"  // it is being removed, and that is final
)
