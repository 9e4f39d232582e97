package group

import (
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// streaming is what run knows about the stream of this node.
type streaming struct {
	beginning *dragonboat.RequestState // the attempt to begin the stream; nil: none is running
	beginAt   time.Time                // no further attempt before
	changes   uint64                   // of the leader, when the beginning or the batches in flight were last sent
	sentAt    time.Time                // when that was, or when the first of them was applied
	first     uint64                   // the first batch in flight then
	timeout   time.Duration            // how long to wait for it before all are sent again
}

// chooseStream gives the log its stream once the node is shared and the batches of its last epoch are done.
func (l *Log) chooseStream() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stream == 0 && len(l.flight) == 0 && l.groups.IsShared() {
		l.stream = randid.New()
		l.seq = 0
		l.attempt = 0
		l.missing = false
		l.resendAt = time.Time{}
	}
}

// beginStream begins the stream of this node.
func (l *Log) beginStream(now time.Time) {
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
	if l.Proxied() {
		l.client.Relay(raftentry.BeginStream(id, l.client.LastStream(), l.env.NodeID))
		s.beginAt = now.Add(4 * l.env.Timing.RTT)
		return
	}
	l.replica.Lock()
	before, ok := l.replica.StreamLocked(l.env.NodeID)
	payload := []byte(nil)
	if ok && before.ID != id {
		payload = raftentry.BeginStream(id, before.ID, l.env.NodeID)
	}
	l.replica.Unlock()
	if payload == nil {
		return
	}
	rs, err := l.env.Host.Propose(l.session, payload, l.env.Timing.Request())
	if err != nil {
		s.beginAt = now.Add(l.env.Timing.RTT)
		return
	}
	s.beginning = rs
}

// lostOnTheWay reports whether the batches in flight have to be sent again, since nothing was heard of them: after a change of the leader,
// or for a long time. The caller holds l.mu.
func (l *Log) lostOnTheWay(now time.Time) bool {
	s := &l.streaming
	if len(l.flight) == 0 {
		return false
	}
	if first := l.flight[0].seq; first != s.first {
		s.timeout = l.env.Timing.Request() / 2
		s.first = first
		s.sentAt = now
	}
	if l.changes.Load() == s.changes && now.Sub(s.sentAt) < s.timeout {
		return false
	}
	s.timeout = min(2*s.timeout, 8*l.env.Timing.Request())
	s.sentAt = now
	return true
}

// Began implements observer.
func (l *Log) Began(id uint64) {
	l.server.StreamBegan(id)
	l.mu.Lock()
	l.begun = l.begun || id == l.stream
	l.mu.Unlock()
	l.Poke()
}

// passedLocked is skipped for the stream of this node. It returns the batches that the snapshot has.
func (l *Log) passedLocked() (lost []*batch) {
	at, _ := l.replica.StreamLocked(l.env.NodeID)
	if l.stream == 0 || at.ID != l.stream {
		return nil
	}
	l.begun = true
	for len(l.flight) > 0 && l.flight[0].seq <= at.Seq {
		lost = append(lost, l.flight[0])
		l.flying -= len(l.flight[0].payload)
		l.flight = l.flight[1:]
	}
	return lost
}
