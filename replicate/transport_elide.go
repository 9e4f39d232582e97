package replicate

import (
	"slices"
	"sync"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// echoes keeps a leader from sending a batch back to the follower that has proposed it. So a body crosses the network once for each other
// replica, wherever it is published.
//
// The follower keeps what it proposes for a while, and says so in the message. The first time that the leader sends it the entry, that has
// only the header of the batch, which names stream, sequence and attempt. If the follower has not got the rest any more it drops the
// message, and Raft sends all of it again. Such messages have a kind of frame of their own, which earlier releases refuse.
type echoes struct {
	mu     sync.Mutex // guards below; leaf
	own    recent     // batches that this node has proposed
	others recent     // those that others have, without their bytes
}

const (
	echoKept  = 1   // Hint of a proposal, which the library does not use
	echoEntry = 100 // the type of an entry that was cut
	echoLeast = 2 << 10
	echoMost  = 8 << 20 // bytes in each half of a recent
)

type echo struct {
	groupID, follower uint64
	header            [1 + batchHeader]byte // behind a byte of the library
}

// echoOf returns the name of an entry of at least so many bytes, if it has a batch of a stream.
func echoOf(groupID, follower uint64, e *pb.Entry, least int) (name echo, ok bool) {
	if len(e.Cmd) < max(least, len(name.header)) || e.Type == pb.ConfigChangeEntry || e.Cmd[2] != batchStreamed {
		return name, false
	}
	return echo{groupID, follower, [len(name.header)]byte(e.Cmd)}, true
}

// recent forgets what is not taken soon.
type recent struct {
	halves [2]map[echo][]byte
	bytes  int
}

func (r *recent) put(name echo, cmd []byte) {
	r.bytes += max(len(cmd), echoLeast)
	if r.bytes > echoMost || r.halves[0] == nil {
		r.halves = [2]map[echo][]byte{{}, r.halves[0]}
		r.bytes = len(cmd)
	}
	r.halves[0][name] = cmd
}

func (r *recent) take(name echo) ([]byte, bool) {
	for i, half := range r.halves {
		if cmd, ok := half[name]; ok {
			delete(half, name)
			if i == 0 {
				r.bytes -= max(len(cmd), echoLeast)
			}
			return cmd, true
		}
	}
	return nil, false
}

// sent changes messages before they are written, and returns the kind of their frame.
func (c *echoes) sent(all []pb.Message) (kind uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kind = frameMessages
	for i := range all {
		m, shared := &all[i], true
		for j := range m.Entries {
			name, ok := echoOf(m.ShardID, m.To, &m.Entries[j], echoLeast)
			if ok && m.Type == pb.Propose {
				m.Hint = echoKept
				name.follower = m.From
				c.own.put(name, m.Entries[j].Cmd)
			} else if _, kept := c.others.take(name); kept {
				if shared { // with the log of the library
					m.Entries = slices.Clone(m.Entries)
					shared = false
				}
				e := &m.Entries[j]
				e.Type = echoEntry
				e.Cmd = e.Cmd[:len(name.header)]
				kind = frameEchoes
			}
		}
	}
	return kind
}

// received makes messages whole again, and drops those for which that is too late.
func (c *echoes) received(all []pb.Message) []pb.Message {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(all, func(m pb.Message) (late bool) {
		for j := range m.Entries {
			e := &m.Entries[j]
			if e.Type == echoEntry {
				name, _ := echoOf(m.ShardID, m.To, e, 0)
				cmd, kept := c.own.take(name)
				e.Type = pb.EncodedEntry
				e.Cmd = cmd
				late = late || !kept
			} else if name, ok := echoOf(m.ShardID, m.From, e, echoLeast); ok && m.Type == pb.Propose && m.Hint == echoKept {
				c.others.put(name, nil)
			}
		}
		return late
	})
}
