package transport

import (
	"bytes"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a follower gets exactly the entry that the leader has, or none, and its own batch does not cross the network twice.
func TestEntriesAreElidedForTheirProposer(t *testing.T) {
	c := testkit.Check(t)
	payload := testkit.EncodeBatch(randid.New(), 1, bytes.Repeat([]byte("x"), minElidedBytes))
	log := []pb.Entry{{Type: pb.EncodedEntry, Cmd: append([]byte{0}, payload...)}}
	var leader, follower elider
	send := func(kind pb.MessageType, from, to *elider, fromID, toID uint64) string {
		out, in := pb.MessageBatch{Requests: []pb.Message{{Type: kind, From: fromID, To: toID, Entries: log}}}, pb.MessageBatch{}
		cut := from.sent(out.Requests) == frameElided
		c.Equal("true", cut == (out.Size() < minElidedBytes))
		c.OK(in.Unmarshal(pb.MustMarshal(&out)))
		got := to.received(in.Requests)
		if len(got) == 0 {
			return "dropped"
		}
		c.Equal("true", got[0].Entries[0].Type == pb.EncodedEntry && bytes.Equal(got[0].Entries[0].Cmd[1:], payload))
		return map[bool]string{true: "cut", false: "whole"}[cut]
	}
	c.Equal("whole", send(pb.Propose, &follower, &leader, 2, 1))
	c.Equal("whole", send(pb.Replicate, &leader, new(elider), 1, 3))
	c.Equal("cut", send(pb.Replicate, &leader, &follower, 1, 2))
	c.Equal("whole", send(pb.Propose, new(elider), &leader, 2, 1)) // by a process that has ended since
	c.Equal("dropped", send(pb.Replicate, &leader, &follower, 1, 2))
	c.Equal("whole", send(pb.Replicate, &leader, &follower, 1, 2))
	for groupID := range uint64(10 * maxRecentBytes / minElidedBytes) {
		follower.own.put(batchKey{groupID: groupID}, nil)
	}
	c.Equal("true", len(follower.own.halves[0])+len(follower.own.halves[1]) <= 2*(maxRecentBytes/minElidedBytes+1))
}
