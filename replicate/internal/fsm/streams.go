package fsm

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// # Streams
//
// Once Node.Share was called every node proposes to every group, whoever leads it. Dragonboat forwards the batches of a follower to
// the leader, and may lose them without a word. So each node numbers the batches that it proposes to a group: they are its stream there.
// position.judge applies them once and in order, like those of an epoch, but a change of the leader ends no stream. What was lost is sent
// again, and so every command that was accepted gets its outcome.
//
// A stream has a random number. It begins with an entry that names the stream of the same node before it, and that entry counts only if
// the other is still the last one. So nothing that an earlier process of the node has sent can come between:
//
//  1. The process of node 1 dies with "A begins, after none" on its way.
//  2. Another process of node 1 sends "B begins, after none".
//  3. A begins. B does not, since it would have to begin after A.
//  4. The process sees A on its replica, and sends "B begins, after A".

// Stream is the current stream of one node.
type Stream struct {
	node uint64 // 0: there is no such stream
	ID   uint64
	Seq  uint64 // exactly the batches 1 to seq are applied
}

// streams are the last ones of all nodes, in the order in which those began their first. There is room for the members, and for
// former ones until they are forgotten.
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

// begin judges the entry that begins a stream.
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

// judge decides about a batch of a stream, and counts it if it is accepted.
func (s *streams) judge(h raftentry.Header) uint64 {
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
