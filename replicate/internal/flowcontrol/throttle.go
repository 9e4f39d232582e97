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
// Until the follower has accepted some entries, Dragonboat reads and sends up to 64 MiB of log again for each answer to a heartbeat. All
// groups of the leader wait meanwhile. Their delayed heartbeats then go out together, and each answer triggers another such read. So one
// returning node can cost all nodes their leaders and their sessions.
//
// While entries are on their way, Throttle turns such answers into "the log matches up to index 0". That is always true. It tells the
// leader that the follower is alive, and makes it send nothing.
type Throttle struct {
	rtt time.Duration // fixed

	mu         sync.Mutex // guards below; leaf
	mutedUntil map[follower]time.Time
	swept      time.Time
	needs      map[raftio.NodeInfo]need
}

// follower is a replica as the leader of one term sees it.
type follower struct{ groupID, node, term uint64 }

// New returns a throttle that knows no follower yet.
func New(rtt time.Duration) *Throttle { return &Throttle{rtt: rtt} }

const (
	ResendRTT        = 40      // RTTs without an answer, after which entries count as lost
	cheapResendBytes = 1 << 20 // smaller messages are cheap to resend, and are not throttled
)

// Sent notes messages that are written to another node.
func (c *Throttle) Sent(all []pb.Message, now time.Time) {
	for i := range all {
		if m := &all[i]; m.Type == pb.Replicate && pb.GetEntrySliceSize(m.Entries) >= cheapResendBytes {
			c.mu.Lock()
			c.muteLocked(follower{m.ShardID, m.To, m.Term}, now, ResendRTT*c.rtt)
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
			c.muteLocked(f, now, ResendRTT*c.rtt)
		case m.Type == pb.ReplicateResp:
			// The follower has accepted some entries. Add an answer to a heartbeat, so that the leader sends the next ones now.
			if c.mutedUntil[f].Sub(now) > c.rtt {
				all = append(all, pb.Message{Type: pb.HeartbeatResp, ShardID: m.ShardID, From: m.From, To: m.To, Term: m.Term})
			}
			delete(c.mutedUntil, f)
		case m.Type != pb.HeartbeatResp, m.Hint != 0: // a read waits for an answer with a hint
		case now.Before(c.mutedUntil[f]):
			m.Type = pb.ReplicateResp
			m.LogIndex = 0
		default: // of several answers that arrive together, only the first passes
			c.muteLocked(f, now, c.rtt/2)
		}
	}
	return all
}

func (c *Throttle) muteLocked(f follower, now time.Time, d time.Duration) {
	if now.Sub(c.swept) > time.Minute { // otherwise past terms and closed groups would stay for ever
		current := map[follower]time.Time{}
		for f, until := range c.mutedUntil {
			if now.Before(until) {
				current[f] = until
			}
		}
		c.mutedUntil = current
		c.swept = now
	}
	c.mutedUntil[f] = now.Add(d)
}

// need is the last entry that a follower has, or will have after the snapshot that it is receiving. If the leader cut its log beyond that
// entry, the follower would need one snapshot after another for as long as the group is busy.
type need struct {
	index uint64
	heard time.Time
}

// needRTT is the number of RTTs of silence after which no log is kept for a follower.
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

// Acked implements raftlog.Options.Acked. It guesses for which follower a read from the index low is: the one that has confirmed most below
// low, among those that have answered recently. It returns that follower and its confirmed index, or zeros.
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
