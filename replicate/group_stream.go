package replicate

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/placement"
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
type nodeStream struct {
	node uint64 // 0: there is no such stream
	id   uint64
	seq  uint64 // exactly the batches 1 to seq are applied
}

// streamBit is set in the numbers of streams, and not in those of epochs.
const streamBit = 1 << 63

func newStreamID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	return binary.LittleEndian.Uint64(b[:]) | streamBit
}

// streams are the last ones of all nodes, in the order in which those began their first. There is room for the members, and for
// former ones until they are forgotten.
type streams [mostStreams]nodeStream

const mostStreams = 2 * MaxNodes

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

// Node returns NodeID.
func (n *Node) Node() uint64 { return n.cfg.NodeID }

// Upgraded returns Config.Upgraded.
func (n *Node) Upgraded() bool { return n.cfg.Upgraded }

// Lease returns how long a node may be unreachable before the other nodes requeue its unacked deliveries.
func (n *Node) Lease() time.Duration { return max(leastLease, 20*n.cfg.election()) }

// Groups returns Config.Groups, or its default for the present cluster.
func (n *Node) Groups() int {
	if n.placing.moreGroups && n.placed() {
		return placement.DefaultGroups(len(n.members()))
	}
	return n.cfg.Groups
}

// leastLease is long enough for an election on a busy machine.
const leastLease = 10 * time.Second

// Share makes the logs of this node accept proposals whether it leads or not. Brokers call it once they know that all members can read
// them.
func (n *Node) Share() {
	if !n.shared.CompareAndSwap(false, true) {
		return
	}
	for _, l := range n.allLogs() {
		l.poke()
	}
}

// streaming is what run knows about the stream of this node.
type streaming struct {
	beginning *dragonboat.RequestState // the attempt to begin the stream; nil: none is running
	beginAt   time.Time                // no further attempt before
	changes   uint64                   // of the leader, when the beginning or the batches in flight were last sent
	sentAt    time.Time                // when that was, or when the first of them was applied
	first     uint64                   // the first batch in flight then
	patience  time.Duration            // how long to wait for it before all are sent again
}

// chooseStream gives the log its stream once the node is shared and the batches of its last epoch are done.
func (l *shardLog) chooseStream() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stream == 0 && len(l.flight) == 0 && l.node.shared.Load() {
		l.stream = newStreamID()
		l.seq = 0
		l.attempt = 0
		l.missing = false
		l.resendAt = time.Time{}
	}
}

// share begins the stream of this node.
func (l *shardLog) share(now time.Time) {
	l.mu.Lock()
	id, begun := l.stream, l.begun
	l.mu.Unlock()
	s := &l.streaming
	if changes := l.changes.Load(); !begun && changes != s.changes && id != 0 { // the last attempt may have gone to a dead leader
		s.beginning = nil
		s.beginAt = time.Time{}
		s.changes = changes
	}
	if id == 0 || begun || s.beginning != nil || now.Before(s.beginAt) || !l.hasLeader {
		return
	}
	if l.guest.on.Load() {
		l.relay(beginning(id, l.guest.visit.Load().state().stream, l.node.cfg.NodeID))
		s.beginAt = now.Add(4 * l.node.cfg.RTT)
		return
	}
	l.replica.run.Lock()
	before := l.replica.position.streams.of(l.node.cfg.NodeID)
	payload := []byte(nil)
	if before != nil && before.id != id {
		payload = beginning(id, before.id, l.node.cfg.NodeID)
	}
	l.replica.run.Unlock()
	if payload == nil {
		return
	}
	rs, err := l.node.propose(l.session, payload, l.node.timeout())
	if err != nil {
		s.beginAt = now.Add(l.node.cfg.RTT)
		return
	}
	s.beginning = rs
}

// lostOnTheWay reports whether the batches in flight have to be sent again, since nothing was heard of them: after a change of the leader,
// or for a long time. The caller holds l.mu.
func (l *shardLog) lostOnTheWay(now time.Time) bool {
	s := &l.streaming
	if len(l.flight) == 0 {
		return false
	}
	if first := l.flight[0].seq; first != s.first {
		s.patience = l.node.timeout() / 2
		s.first = first
		s.sentAt = now
	}
	if l.changes.Load() == s.changes && now.Sub(s.sentAt) < s.patience {
		return false
	}
	s.patience = min(2*s.patience, 8*l.node.timeout())
	s.sentAt = now
	return true
}

// began implements observer.
func (l *shardLog) began(id uint64) {
	maps.DeleteFunc(l.hosting.answers, func(stream uint64, _ *recentAnswers) bool {
		return !slices.ContainsFunc(l.replica.position.streams[:], func(s nodeStream) bool { return s.id == stream })
	})
	l.hosting.each(id, (*visitor).wake)
	l.mu.Lock()
	l.begun = l.begun || id == l.stream
	l.mu.Unlock()
	l.poke()
}

// passedLocked is skipped for the stream of this node. It returns the batches that the snapshot has.
func (l *shardLog) passedLocked(p position) (lost []*batch) {
	at := p.streams.of(l.node.cfg.NodeID)
	if l.stream == 0 || at == nil || at.id != l.stream {
		return nil
	}
	l.begun = true
	for len(l.flight) > 0 && l.flight[0].seq <= at.seq {
		lost = append(lost, l.flight[0])
		l.flying -= len(l.flight[0].payload)
		l.flight = l.flight[1:]
	}
	return lost
}

// patienceOf returns the context that limits how long Propose may wait for room for p; nil: none does.
func patienceOf(p bourse.Proposal) context.Context {
	if i, ok := p.(interface{ Patience() context.Context }); ok {
		return i.Patience()
	}
	return nil
}
