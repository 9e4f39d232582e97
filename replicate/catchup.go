package replicate

import (
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// catchUps keeps a leader from sending the same entries many times to a follower that is behind.
//
// Until the follower has accepted some, the Raft library reads and sends up to 64 MiB of log again for each answer to a heartbeat. All
// shards of the leader wait meanwhile. Their heartbeats then go out together, and each answer costs as much again. So one node that comes
// back can cost all nodes their leaders and their sessions.
//
// While entries are on their way, catchUps turns such answers into "the log matches up to index 0". That is always true. It tells the
// leader that the follower is alive, and makes it send nothing.
type catchUps struct {
	rtt time.Duration // fixed

	mu    sync.Mutex // guards below; leaf
	quiet map[follower]time.Time
	swept time.Time
}

// follower is a replica as the leader of one term sees it.
type follower struct{ shard, node, term uint64 }

const (
	catchUpRTT   = 40      // after so long without an answer entries count as lost
	catchUpBytes = 1 << 20 // fewer are cheap to send again
)

// sent notes messages that are written to another node.
func (c *catchUps) sent(all []pb.Message, now time.Time) {
	for i := range all {
		if m := &all[i]; m.Type == pb.Replicate && pb.GetEntrySliceSize(m.Entries) >= catchUpBytes {
			c.mu.Lock()
			c.quietLocked(follower{m.ShardID, m.To, m.Term}, now, catchUpRTT*c.rtt)
			c.mu.Unlock()
		}
	}
}

// received changes messages of another node before the library gets them.
func (c *catchUps) received(all []pb.Message, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range all {
		m := &all[i]
		switch f := (follower{m.ShardID, m.From, m.Term}); {
		case m.Type == pb.ReplicateResp && m.Reject: // the leader answers with all that the follower lacks
			c.quietLocked(f, now, catchUpRTT*c.rtt)
		case m.Type == pb.ReplicateResp:
			delete(c.quiet, f)
		case m.Type != pb.HeartbeatResp, m.Hint != 0: // a read waits for an answer with a hint
		case now.Before(c.quiet[f]):
			m.Type, m.LogIndex = pb.ReplicateResp, 0
		default: // one of several that come together is enough
			c.quietLocked(f, now, c.rtt/2)
		}
	}
}

func (c *catchUps) quietLocked(f follower, now time.Time, d time.Duration) {
	if now.Sub(c.swept) > time.Minute { // else past terms and closed shards would stay
		current := map[follower]time.Time{}
		for f, until := range c.quiet {
			if now.Before(until) {
				current[f] = until
			}
		}
		c.quiet, c.swept = current, now
	}
	c.quiet[f] = now.Add(d)
}
