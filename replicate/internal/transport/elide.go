package transport

import (
	"slices"
	"sync"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// elider keeps a leader from sending a batch back to the follower that has proposed it. So a body crosses the network once for each other
// replica, wherever it is published.
//
// The follower caches the batches that it proposes for a while, and marks the proposal with hintKept. The first time that the leader sends
// such an entry to that follower, it sends only the header of the batch, which names the stream, the sequence and the attempt. If the
// follower no longer has the batch, it drops the message, and Raft sends the whole entry again. Messages with elided entries go in a
// frameElided.
type elider struct {
	mu     sync.Mutex // guards below; leaf
	own    batchCache // batches that this node has proposed
	others batchCache // batches that followers have cached; only their keys are stored
}

const (
	hintKept       = 1   // in the Hint field of a proposal, which Dragonboat does not use there
	elidedEntry    = 100 // the type of an entry that has only its batch header
	minElidedBytes = 2 << 10
	maxRecentBytes = 8 << 20 // in each half of a batchCache
)

type batchKey struct {
	groupID, follower uint64
	header            [1 + raftentry.HeaderBytes]byte // Dragonboat's encoding byte, and the batch header
}

// batchKeyOf returns the key of an entry. ok is false if the entry is shorter than minBytes, or holds no batch of a stream.
func batchKeyOf(groupID, follower uint64, e *pb.Entry, minBytes int) (name batchKey, ok bool) {
	if len(e.Cmd) < max(minBytes, len(name.header)) || e.Type == pb.ConfigChangeEntry || e.Cmd[2] != raftentry.KindStreamed {
		return name, false
	}
	return batchKey{groupID, follower, [len(name.header)]byte(e.Cmd)}, true
}

// batchCache holds recent batches in two halves. When the newer half is full, it replaces the older one, whose batches are dropped.
type batchCache struct {
	halves [2]map[batchKey][]byte
	bytes  int
}

func (r *batchCache) put(name batchKey, cmd []byte) {
	r.bytes += max(len(cmd), minElidedBytes)
	if r.bytes > maxRecentBytes || r.halves[0] == nil {
		r.halves = [2]map[batchKey][]byte{{}, r.halves[0]}
		r.bytes = len(cmd)
	}
	r.halves[0][name] = cmd
}

func (r *batchCache) take(name batchKey) ([]byte, bool) {
	for i, half := range r.halves {
		if cmd, ok := half[name]; ok {
			delete(half, name)
			if i == 0 {
				r.bytes -= max(len(cmd), minElidedBytes)
			}
			return cmd, true
		}
	}
	return nil, false
}

// sent elides entries in outgoing messages and caches this node's proposals. It returns the kind of frame that the messages need.
func (c *elider) sent(all []pb.Message) (kind uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kind = frameMessages
	for i := range all {
		m, shared := &all[i], true
		for j := range m.Entries {
			name, ok := batchKeyOf(m.ShardID, m.To, &m.Entries[j], minElidedBytes)
			if ok && m.Type == pb.Propose {
				m.Hint = hintKept
				name.follower = m.From
				c.own.put(name, m.Entries[j].Cmd)
			} else if _, kept := c.others.take(name); kept {
				if shared { // Dragonboat's log uses the same slice
					m.Entries = slices.Clone(m.Entries)
					shared = false
				}
				e := &m.Entries[j]
				e.Type = elidedEntry
				e.Cmd = e.Cmd[:len(name.header)]
				kind = frameElided
			}
		}
	}
	return kind
}

// received restores the elided entries in incoming messages. It drops a message if one of its batches is no longer cached.
func (c *elider) received(all []pb.Message) []pb.Message {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(all, func(m pb.Message) (late bool) {
		for j := range m.Entries {
			e := &m.Entries[j]
			if e.Type == elidedEntry {
				name, _ := batchKeyOf(m.ShardID, m.To, e, 0)
				cmd, kept := c.own.take(name)
				e.Type = pb.EncodedEntry
				e.Cmd = cmd
				late = late || !kept
			} else if name, ok := batchKeyOf(m.ShardID, m.From, e, minElidedBytes); ok && m.Type == pb.Propose && m.Hint == hintKept {
				c.others.put(name, nil)
			}
		}
		return late
	})
}
