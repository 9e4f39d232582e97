package transport

import (
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// Goal: merged messages say what their parts have said. Method: a table of frames.

func replicate(group, term, after, entries, commit uint64) pb.Message {
	m := pb.Message{Type: pb.Replicate, ShardID: group, Term: term, LogIndex: after, Commit: commit}
	for i := range entries {
		m.Entries = append(m.Entries, pb.Entry{Index: after + 1 + i})
	}
	return m
}

func accepted(group, term, index uint64) pb.Message {
	return pb.Message{Type: pb.ReplicateResp, ShardID: group, Term: term, LogIndex: index}
}

func TestMerge(t *testing.T) {
	type frame = []pb.Message
	reject := pb.Message{Type: pb.ReplicateResp, ShardID: 1, Term: 1, LogIndex: 5, Reject: true}
	heartbeat := pb.Message{Type: pb.Heartbeat, ShardID: 1, Term: 1}
	for name, c := range map[string]struct{ sent, want frame }{ // without want, nothing may change
		"entries and a commit index": {
			frame{replicate(1, 1, 4, 2, 3), replicate(2, 1, 6, 1, 0), replicate(1, 1, 6, 1, 4), replicate(1, 1, 7, 0, 5)},
			frame{replicate(1, 1, 4, 3, 5), replicate(2, 1, 6, 1, 0)},
		},
		"answers":           {frame{accepted(1, 1, 5), accepted(1, 1, 7), accepted(2, 1, 7)}, frame{accepted(1, 1, 7), accepted(2, 1, 7)}},
		"a gap":             {sent: frame{replicate(1, 1, 4, 1, 3), replicate(1, 1, 6, 1, 3)}},
		"entries again":     {sent: frame{replicate(1, 1, 4, 2, 3), replicate(1, 1, 4, 2, 3)}},
		"another term":      {sent: frame{replicate(1, 1, 4, 1, 3), replicate(1, 2, 5, 1, 3), accepted(2, 1, 5), accepted(2, 2, 5)}},
		"rejections":        {sent: frame{accepted(1, 1, 4), reject, reject, accepted(1, 1, 5)}},
		"a message between": {sent: frame{replicate(1, 1, 4, 1, 3), heartbeat, replicate(1, 1, 5, 1, 3)}},
	} {
		if c.want == nil {
			c.want = append(c.want, c.sent...)
		}
		require.Equal(t, c.want, new(merger).merge(c.sent, time.Unix(1, 0), time.Second), name)
	}
}

func TestARepeatedAnswerIsSentAgainLater(t *testing.T) {
	var g merger
	for second, want := range []int{1, 0, 1} {
		require.Len(t, g.merge([]pb.Message{accepted(1, 1, 5)}, time.Unix(int64(second), 0), 2*time.Second), want)
	}
}

func TestMergeLeavesTheEntriesOfTheLog(t *testing.T) {
	log := replicate(1, 1, 4, 3, 0).Entries
	first, next := replicate(1, 1, 4, 0, 0), replicate(1, 1, 5, 1, 0)
	first.Entries = log[:1]
	next.Entries[0].Term = 9
	new(merger).merge([]pb.Message{first, next}, time.Unix(1, 0), time.Second)
	require.Zero(t, log[1].Term)
}
