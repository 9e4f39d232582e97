package replicate

import (
	"bytes"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Goal: a follower gets exactly the entry that the leader has, or none, and its own batch does not cross the network twice.
func TestEchoes(t *testing.T) {
	c := newChecker(t)
	payload := encodeBatch(newStreamID(), 1, bytes.Repeat([]byte("x"), echoLeast))
	log := []pb.Entry{{Type: pb.EncodedEntry, Cmd: append([]byte{0}, payload...)}}
	var leader, follower echoes
	send := func(kind pb.MessageType, from, to *echoes, fromID, toID uint64) string {
		out, in := pb.MessageBatch{Requests: []pb.Message{{Type: kind, From: fromID, To: toID, Entries: log}}}, pb.MessageBatch{}
		cut := from.sent(out.Requests) == frameEchoes
		c.equal("true", cut == (out.Size() < echoLeast))
		c.ok(in.Unmarshal(pb.MustMarshal(&out)))
		got := to.received(in.Requests)
		if len(got) == 0 {
			return "dropped"
		}
		c.equal("true", got[0].Entries[0].Type == pb.EncodedEntry && bytes.Equal(got[0].Entries[0].Cmd[1:], payload))
		return map[bool]string{true: "cut", false: "whole"}[cut]
	}
	c.equal("whole", send(pb.Propose, &follower, &leader, 2, 1))
	c.equal("whole", send(pb.Replicate, &leader, new(echoes), 1, 3))
	c.equal("cut", send(pb.Replicate, &leader, &follower, 1, 2))
	c.equal("whole", send(pb.Propose, new(echoes), &leader, 2, 1)) // by a process that has ended since
	c.equal("dropped", send(pb.Replicate, &leader, &follower, 1, 2))
	c.equal("whole", send(pb.Replicate, &leader, &follower, 1, 2))
	for groupID := range uint64(10 * echoMost / echoLeast) {
		follower.own.put(echo{groupID: groupID}, nil)
	}
	c.equal("true", len(follower.own.halves[0])+len(follower.own.halves[1]) <= 2*(echoMost/echoLeast+1))
}
