package group

import (
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// streaming is what run knows about the stream of this node.
type streaming struct {
	beginning     *dragonboat.RequestState // the running attempt to begin the stream, or nil
	beginAt       time.Time                // the earliest time for another attempt
	leaderChanges uint64                   // Log.leaderChanges when the stream's first entry or its batches were last sent
	sentAt        time.Time                // when the batches were last sent, or when the first of them was applied
	first         uint64                   // the sequence number of the first batch in flight at sentAt
	timeout       time.Duration            // how long to wait for that batch before all are resent
	firstReplica  uint64                   // the id of the replica with which the log has started, or 0; see followRevival
}

// chooseStream gives the log its stream number once Registry.Share was called and the batches of its last epoch are done.
func (l *Log) chooseStream() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stream == 0 && len(l.inFlight) == 0 && l.groups.IsShared() {
		l.stream = randid.New()
		l.seq = 0
		l.attempt = 0
		l.gapSeen = false
		l.resendAt = time.Time{}
	}
}

// beginStream proposes the entry that begins the stream of this node, and repeats it until it is applied.
func (l *Log) beginStream(now time.Time) {
	l.mu.Lock()
	id, begun := l.stream, l.begun
	l.mu.Unlock()
	s := &l.streaming
	// After a change of the leader the last attempt may have gone to a dead node, so it is repeated at once.
	if changes := l.leaderChanges.Load(); !begun && changes != s.leaderChanges && id != 0 {
		s.beginning = nil
		s.beginAt = time.Time{}
		s.leaderChanges = changes
	}
	if id == 0 || begun || s.beginning != nil || now.Before(s.beginAt) || !l.hasLeader || l.isFenced() {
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

// presumedLost reports whether the batches in flight may be lost, because the leader has changed or none was applied for a long time. The
// caller holds l.mu.
func (l *Log) presumedLost(now time.Time) bool {
	s := &l.streaming
	reconnected := l.reconnected.Swap(false)
	if len(l.inFlight) == 0 {
		return false
	}
	if first := l.inFlight[0].seq; first != s.first {
		s.timeout = l.env.Timing.Request() / 2
		s.first = first
		s.sentAt = now
	}
	if !reconnected && l.leaderChanges.Load() == s.leaderChanges && now.Sub(s.sentAt) < s.timeout {
		return false
	}
	s.timeout = min(2*s.timeout, 8*l.env.Timing.Request())
	s.sentAt = now
	return true
}

// Began implements fsm.Observer.
func (l *Log) Began(id uint64) {
	l.server.StreamBegan(id)
	l.mu.Lock()
	l.begun = l.begun || id == l.stream
	l.mu.Unlock()
	l.Poke()
}

// takeSkippedLocked removes and returns the batches in flight that a restored snapshot already includes. The caller holds l.mu and the lock
// of the replica.
func (l *Log) takeSkippedLocked() (lost []*batch) {
	at, _ := l.replica.StreamLocked(l.env.NodeID)
	if l.stream == 0 || at.ID != l.stream {
		return nil
	}
	l.begun = true
	for len(l.inFlight) > 0 && l.inFlight[0].seq <= at.Seq {
		lost = append(lost, l.inFlight[0])
		l.inFlightBytes -= len(l.inFlight[0].payload)
		l.inFlight = l.inFlight[1:]
	}
	return lost
}
