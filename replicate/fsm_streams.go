package replicate

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// # Streams
//
// Once Node.Share was called every node proposes to every group, whoever leads it. The Raft library forwards the batches of a follower to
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

// nodeStream is the current stream of one node.
type nodeStream struct {
	node uint64 // 0: there is no such stream
	id   uint64
	seq  uint64 // exactly the batches 1 to seq are applied
}

// streams are the last ones of all nodes, in the order in which those began their first. There is room for the members, and for
// former ones until they are forgotten.
type streams [mostStreams]nodeStream

const mostStreams = 2 * membership.MaxNodes

// forget frees the place of a node.
func (s *streams) forget(node uint64) {
	_ = slices.DeleteFunc(s[:], func(at nodeStream) bool { return at.node == node }) // it zeroes the rest
}

// of returns the place for the stream of a node, or nil if there are too many nodes.
func (s *streams) of(node uint64) *nodeStream {
	for i := range s {
		if s[i].node == node || s[i].node == 0 {
			return &s[i]
		}
	}
	return nil
}

// begin judges the entry that begins a stream.
func (s *streams) begin(h header, node uint64) uint64 {
	at := s.of(node)
	switch {
	case at != nil && at.id == h.epoch:
		return verdictRepeat
	case at == nil || node == 0 || at.id != h.seq:
		return verdictStale
	}
	*at = nodeStream{node: node, id: h.epoch}
	return verdictApplied
}

// judge decides about a batch of a stream, and counts it if it is accepted.
func (s *streams) judge(h header) uint64 {
	for i := range s {
		switch at := &s[i]; {
		case at.id != h.epoch:
		case h.seq <= at.seq:
			return verdictRepeat
		case h.seq > at.seq+1:
			return verdictGap
		default:
			at.seq++
			return verdictApplied
		}
	}
	return verdictStale
}
