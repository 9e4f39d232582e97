package rafthost

import (
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func (all stepTrimmer) trimmed(u pb.Update) pb.Update {
	updates := []pb.Update{u}
	all.trim(updates)
	return updates[0]
}

// The machine applies each entry some steps after it was stored.
func TestAppliedEntriesAreDroppedInBulk(t *testing.T) {
	for _, size := range []int{10, 1 << 10, 64 << 10, 1 << 20} {
		for _, lag := range []uint64{1, 5} {
			const entries = 2000
			steps, command := stepTrimmer{}, make([]byte, size)
			var dropped, drops uint64
			for i := uint64(1); i <= entries+lag; i++ {
				applied := max(i, lag) - lag
				u := pb.Update{ShardID: 1, UpdateCommit: pb.UpdateCommit{LastApplied: applied}}
				if i <= entries {
					u.EntriesToSave = []pb.Entry{{Index: i, Cmd: command}}
				}
				if told := steps.trimmed(u).UpdateCommit.LastApplied; told != 0 {
					require.Equal(t, applied, told)
					dropped = told
					drops++
				}
				require.Less(t, int(applied-dropped)*size, keptBytes, "the bytes that stay in memory")
			}
			if size <= 1<<10 {
				require.Less(t, drops, uint64(entries/16))
			}
		}
	}
}

func TestOnlyTheRepeatedAnswerToACommitIsDropped(t *testing.T) {
	first := pb.Message{Type: pb.ReplicateResp, From: 2, To: 1, Term: 3, LogIndex: 7}
	for name, c := range map[string]struct {
		change  func(*pb.Update)
		dropped bool
	}{
		"a commit":              {func(*pb.Update) {}, true},
		"the leader asks again": {func(u *pb.Update) { u.CommittedEntries = nil }, false},
		"a new entry":           {func(u *pb.Update) { u.Messages[0].LogIndex++ }, false},
		"a new term":            {func(u *pb.Update) { u.Messages[0].Term++ }, false},
		"a rejection":           {func(u *pb.Update) { u.Messages[0].Reject = true }, false},
		"another group":         {func(u *pb.Update) { u.ShardID++ }, false},
		"another message":       {func(u *pb.Update) { u.Messages[0].Type = pb.HeartbeatResp }, false},
		"a further message":     {func(u *pb.Update) { u.Messages = append(u.Messages, pb.Message{Type: pb.Propose}) }, false},
	} {
		steps := stepTrimmer{}
		require.NotEmpty(t, steps.trimmed(pb.Update{Messages: []pb.Message{first}}).Messages)
		u := pb.Update{Messages: []pb.Message{first}, CommittedEntries: []pb.Entry{{Index: 7}}}
		c.change(&u)
		require.Equal(t, c.dropped, len(steps.trimmed(u).Messages) == 0, name)
	}
}
