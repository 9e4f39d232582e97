package fsm

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// # Streams
//
// Once Node.Share was called, every node proposes to every group, whoever leads it. Dragonboat forwards the batches of a follower to the
// leader, and may lose them silently. So each node numbers the batches that it proposes to a group, and they form its stream in that group.
// position.advance applies them once and in order, like the batches of an epoch, but a change of the leader does not end a stream. Lost
// batches are sent again, so every accepted command gets its outcome.
//
// A stream has a random number. Its first entry names the previous stream of the same node, and takes effect only if that stream is still
// the node's current one. So an entry from an earlier process of the node cannot replace the stream of the running process:
//
//  1. The process of node 1 dies with "A begins, after none" on its way.
//  2. Another process of node 1 sends "B begins, after none".
//  3. A begins. B does not, since it would have to begin after A.
//  4. The process sees A on its replica, and sends "B begins, after A".

// Stream is the current stream of one node.
type Stream struct {
	node uint64 // 0 if there is no such stream
	ID   uint64
	Seq  uint64 // exactly the batches 1 to Seq are applied
}

// streams has the current stream of each node, in the order in which the nodes first began one. There is room for all members, and for
// former members until they are forgotten.
type streams [maxStreams]Stream

const maxStreams = 2 * membership.MaxNodes

// forget frees the place of a node.
func (s *streams) forget(node uint64) {
	_ = slices.DeleteFunc(s[:], func(at Stream) bool { return at.node == node }) // it zeroes the rest
}

// of returns the place for the stream of a node, or nil if there are too many nodes.
func (s *streams) of(node uint64) *Stream {
	for i := range s {
		if s[i].node == node || s[i].node == 0 {
			return &s[i]
		}
	}
	return nil
}

// begin returns the result for the entry that begins a stream, and begins the stream if the entry is accepted.
func (s *streams) begin(h raftentry.Header, node uint64) uint64 {
	at := s.of(node)
	switch {
	case at != nil && at.ID == h.Epoch:
		return resultDuplicate
	case at == nil || node == 0 || at.ID != h.Seq:
		return resultStale
	}
	*at = Stream{node: node, ID: h.Epoch}
	return ResultApplied
}

// advance returns the result for a batch of a stream, and counts the batch if it is accepted.
func (s *streams) advance(h raftentry.Header) uint64 {
	for i := range s {
		switch at := &s[i]; {
		case at.ID != h.Epoch:
		case h.Seq <= at.Seq:
			return resultDuplicate
		case h.Seq > at.Seq+1:
			return resultGap
		default:
			at.Seq++
			return ResultApplied
		}
	}
	return resultStale
}
