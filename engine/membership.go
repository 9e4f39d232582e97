package engine

import "errors"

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
