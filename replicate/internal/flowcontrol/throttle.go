package flowcontrol

import (
	"maps"
	"math"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Throttle keeps a leader from sending the same entries many times to a follower that is behind.
//
// Until the follower has accepted some, Dragonboat reads and sends up to 64 MiB of log again for each answer to a heartbeat. All
// groups of the leader wait meanwhile. Their heartbeats then go out together, and each answer costs as much again. So one node that comes
// back can cost all nodes their leaders and their sessions.
//
// While entries are on their way, Throttle turns such answers into "the log matches up to index 0". That is always true. It tells the
// leader that the follower is alive, and makes it send nothing.
type Throttle struct {
	rtt time.Duration // fixed

	mu    sync.Mutex // guards below; leaf
	quiet map[follower]time.Time
	swept time.Time
	needs map[raftio.NodeInfo]need
}

// follower is a replica as the leader of one term sees it.
type follower struct{ groupID, node, term uint64 }

// New returns a throttle that knows no follower yet.
func New(rtt time.Duration) *Throttle { return &Throttle{rtt: rtt} }

const (
	ResendRTT        = 40      // after so long without an answer entries count as lost
	cheapResendBytes = 1 << 20 // fewer are cheap to send again
)

// Sent notes messages that are written to another node.
func (c *Throttle) Sent(all []pb.Message, now time.Time) {
	for i := range all {
		if m := &all[i]; m.Type == pb.Replicate && pb.GetEntrySliceSize(m.Entries) >= cheapResendBytes {
			c.mu.Lock()
			c.quietLocked(follower{m.ShardID, m.To, m.Term}, now, ResendRTT*c.rtt)
			c.mu.Unlock()
		}
	}
}

// Received changes messages of another node before Dragonboat gets them.
func (c *Throttle) Received(all []pb.Message, now time.Time) []pb.Message {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range all {
		m := &all[i]
		c.heardLocked(m, now)
		switch f := (follower{m.ShardID, m.From, m.Term}); {
		case m.Type == pb.ReplicateResp && m.Reject: // the leader answers with all that the follower lacks
			c.quietLocked(f, now, ResendRTT*c.rtt)
		case m.Type == pb.ReplicateResp:
			if c.quiet[f].Sub(now) > c.rtt { // it has got a piece, and the next one would wait for a heartbeat
				all = append(all, pb.Message{Type: pb.HeartbeatResp, ShardID: m.ShardID, From: m.From, To: m.To, Term: m.Term})
			}
			delete(c.quiet, f)
		case m.Type != pb.HeartbeatResp, m.Hint != 0: // a read waits for an answer with a hint
		case now.Before(c.quiet[f]):
			m.Type = pb.ReplicateResp
			m.LogIndex = 0
		default: // one of several that come together is enough
			c.quietLocked(f, now, c.rtt/2)
		}
	}
	return all
}

func (c *Throttle) quietLocked(f follower, now time.Time, d time.Duration) {
	if now.Sub(c.swept) > time.Minute { // else past terms and closed groups would stay
		current := map[follower]time.Time{}
		for f, until := range c.quiet {
			if now.Before(until) {
				current[f] = until
			}
		}
		c.quiet = current
		c.swept = now
	}
	c.quiet[f] = now.Add(d)
}

// need is the entry behind which a follower goes on. If the leader cut its log beyond that, the follower would need one snapshot after the
// other for as long as the group is busy.
type need struct {
	index uint64
	heard time.Time
}

// needRTT is after how long without a word a follower needs nothing.
const needRTT = 200

func (c *Throttle) needLocked(id raftio.NodeInfo, index uint64, now time.Time) {
	if c.needs == nil {
		c.needs = map[raftio.NodeInfo]need{}
	}
	c.needs[id] = need{index, now}
}

func (c *Throttle) heardLocked(m *pb.Message, now time.Time) {
	switch id := raftio.GetNodeInfo(m.ShardID, m.From); {
	case m.Type == pb.ReplicateResp && m.Reject:
		c.needLocked(id, m.Hint, now)
	case m.Type == pb.ReplicateResp:
		c.needLocked(id, m.LogIndex, now)
	case m.Type == pb.HeartbeatResp:
		if had, ok := c.needs[id]; ok {
			c.needLocked(id, had.index, now)
		}
	}
}

// SendingSnapshot notes a chunk of a snapshot that is sent.
func (c *Throttle) SendingSnapshot(chunk *pb.Chunk, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.needLocked(raftio.GetNodeInfo(chunk.ShardID, chunk.ReplicaID), chunk.Index, now)
}

// Needed returns the highest index up to which the log of a group may be cut, at least 1.
func (c *Throttle) Needed(groupID uint64, now time.Time) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	index := uint64(math.MaxUint64)
	for id, n := range c.needs {
		if now.Sub(n.heard) > needRTT*c.rtt {
			delete(c.needs, id)
		} else if id.ShardID == groupID {
			index = min(index, n.index)
		}
	}
	return max(index, 1)
}

// Acked is raftlog.Options.Acked.
func (c *Throttle) Acked(groupID, low uint64) (follower, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	since := time.Now().Add(-ResendRTT * c.rtt)
	for id, n := range c.needs {
		if id.ShardID == groupID && n.index < low && n.heard.After(since) && (follower == 0 || n.index > index) {
			follower = id.ReplicaID
			index = n.index
		}
	}
	return follower, index
}

// Forget stops keeping log for the replicas that match, until they are heard from again.
func (c *Throttle) Forget(match func(replicaID uint64) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.needs, func(id raftio.NodeInfo, _ need) bool { return match(id.ReplicaID) })
}
