package flowcontrol

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the leader gets only those answers to heartbeats that it needs to resend lost entries. Method: scripts, in which "passes" and
// "muted" each stand for an answer and its expected fate.
func TestCatchUpsSendOnce(t *testing.T) {
	const rtt = 50 * time.Millisecond
	for _, script := range []string{
		"passes tick passes muted muted",
		"refused muted tick muted accepted passes",
		"refused muted lost passes muted",
		"large muted tick muted accepted passes",
		"small passes",
		"refused read muted",
		"refused elected passes",
		"refused hour elected passes",
	} {
		now, term := time.Unix(1000, 0), uint64(1)
		c := Throttle{rtt: rtt}
		receive := func(m pb.Message) pb.Message {
			m.ShardID = 5
			m.From = 2
			m.Term = term
			all := []pb.Message{m}
			c.Received(all, now)
			return all[0]
		}
		for i, step := range strings.Fields(script) {
			switch step {
			case "passes", "muted", "read":
				m := receive(pb.Message{Type: pb.HeartbeatResp, Hint: map[string]uint64{"read": 7}[step]})
				if muted := m.Type == pb.ReplicateResp; muted != (step == "muted") || m.LogIndex != 0 || m.Reject {
					t.Errorf("%s: at step %d the leader gets %v, index %d", script, i+1, m.Type, m.LogIndex)
				}
			case "refused", "accepted":
				receive(pb.Message{Type: pb.ReplicateResp, Reject: step == "refused", LogIndex: 9})
			case "large", "small":
				entries := []pb.Entry{{Cmd: make([]byte, map[string]int{"large": cheapResendBytes}[step])}}
				c.Sent([]pb.Message{{Type: pb.Replicate, ShardID: 5, To: 2, Term: term, Entries: entries}}, now)
			case "elected":
				term++
			default:
				now = now.Add(map[string]time.Duration{"tick": rtt, "lost": ResendRTT * rtt, "hour": time.Hour}[step])
			}
		}
		if strings.Contains(script, "hour") && len(c.mutedUntil) != 1 {
			t.Errorf("%s: %d followers are remembered", script, len(c.mutedUntil))
		}
	}
}

func TestLogStaysForThoseWhoCatchUp(t *testing.T) {
	c, now, l := &Throttle{rtt: time.Second}, time.Now(), testkit.Check(t)
	c.SendingSnapshot(&pb.Chunk{ShardID: 1, ReplicaID: 2, Index: 50}, now)
	c.Received([]pb.Message{{Type: pb.ReplicateResp, ShardID: 1, From: 3, LogIndex: 900}}, now)
	l.Equal("50 true", c.Needed(1, now), c.Needed(2, now) > 900)
	now = now.Add(needRTT*c.rtt + 1)
	c.Received([]pb.Message{{Type: pb.HeartbeatResp, ShardID: 1, From: 3}}, now)
	l.Equal("900", c.Needed(1, now))
}

// Dragonboat does not say for whom it reads entries, so the throttle infers the follower from where the read starts.
func TestAckedFindsTheFollowerOfARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		throttle, c := New(time.Second), testkit.Check(t)
		throttle.Received([]pb.Message{
			{Type: pb.ReplicateResp, ShardID: 1, From: 2, LogIndex: 50},
			{Type: pb.ReplicateResp, ShardID: 1, From: 3, LogIndex: 900},
			{Type: pb.ReplicateResp, ShardID: 2, From: 4, LogIndex: 55},
		}, time.Now())
		expect := func(want string, low uint64) {
			t.Helper()
			follower, index := throttle.Acked(1, low)
			c.Equal(want, follower, index)
		}
		expect("0 0", 50)
		expect("2 50", 60)
		expect("3 900", 901)
		throttle.Forget(func(replicaID uint64) bool { return replicaID == 3 })
		expect("2 50", 901)
		testkit.Passes(ResendRTT * time.Second)
		expect("0 0", 901)
	})
}
