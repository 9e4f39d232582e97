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
// The follower keeps what it proposes for a while, and says so in the message. The first time that the leader sends it the entry, that has
// only the header of the batch, which names stream, sequence and attempt. If the follower has not got the rest any more it drops the
// message, and Raft sends all of it again. Such messages have a kind of frame of their own, which earlier releases refuse.
type elider struct {
	mu     sync.Mutex // guards below; leaf
	own    recent     // batches that this node has proposed
	others recent     // those that others have, without their bytes
}

const (
	hintKept       = 1   // Hint of a proposal, which Dragonboat does not use
	elidedEntry    = 100 // the type of an entry that was cut
	minElidedBytes = 2 << 10
	maxRecentBytes = 8 << 20 // bytes in each half of a recent
)

type batchKey struct {
	groupID, follower uint64
	header            [1 + raftentry.HeaderBytes]byte // behind a byte of Dragonboat
}

// keyOf returns the name of an entry of at least so many bytes, if it has a batch of a stream.
func keyOf(groupID, follower uint64, e *pb.Entry, least int) (name batchKey, ok bool) {
	if len(e.Cmd) < max(least, len(name.header)) || e.Type == pb.ConfigChangeEntry || e.Cmd[2] != raftentry.KindStreamed {
		return name, false
	}
	return batchKey{groupID, follower, [len(name.header)]byte(e.Cmd)}, true
}

// recent forgets what is not taken soon.
type recent struct {
	halves [2]map[batchKey][]byte
	bytes  int
}

func (r *recent) put(name batchKey, cmd []byte) {
	r.bytes += max(len(cmd), minElidedBytes)
	if r.bytes > maxRecentBytes || r.halves[0] == nil {
		r.halves = [2]map[batchKey][]byte{{}, r.halves[0]}
		r.bytes = len(cmd)
	}
	r.halves[0][name] = cmd
}

func (r *recent) take(name batchKey) ([]byte, bool) {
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

// sent changes messages before they are written, and returns the kind of their frame.
func (c *elider) sent(all []pb.Message) (kind uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kind = frameMessages
	for i := range all {
		m, shared := &all[i], true
		for j := range m.Entries {
			name, ok := keyOf(m.ShardID, m.To, &m.Entries[j], minElidedBytes)
			if ok && m.Type == pb.Propose {
				m.Hint = hintKept
				name.follower = m.From
				c.own.put(name, m.Entries[j].Cmd)
			} else if _, kept := c.others.take(name); kept {
				if shared { // with the log of Dragonboat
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

// received makes messages whole again, and drops those for which that is too late.
func (c *elider) received(all []pb.Message) []pb.Message {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(all, func(m pb.Message) (late bool) {
		for j := range m.Entries {
			e := &m.Entries[j]
			if e.Type == elidedEntry {
				name, _ := keyOf(m.ShardID, m.To, e, 0)
				cmd, kept := c.own.take(name)
				e.Type = pb.EncodedEntry
				e.Cmd = cmd
				late = late || !kept
			} else if name, ok := keyOf(m.ShardID, m.From, e, minElidedBytes); ok && m.Type == pb.Propose && m.Hint == hintKept {
				c.others.put(name, nil)
			}
		}
		return late
	})
}
