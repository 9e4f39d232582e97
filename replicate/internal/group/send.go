package group

import (
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// send repeats batches that have to be sent again, and then sends new ones as far as the limits allow. It returns when to
// send a batch that lingers; 0: none does.
func (l *Log) send(now time.Time) (linger time.Duration) {
	l.mu.Lock()
	if l.stream == 0 && l.epoch == 0 || l.stream != 0 && !(l.begun && l.hasLeader) {
		l.mu.Unlock()
		return 0
	}
	if !l.resendLocked(now) {
		l.mu.Unlock()
		return 0
	}
	if l.stream == 0 && l.groups.IsShared() {
		l.mu.Unlock()
		return 0 // the stream begins when the batches in flight are done
	}
	if len(l.flight) == 0 {
		l.streaming.changes = l.changes.Load()
	}
	for l.epoch+l.stream != 0 && len(l.waiting) > 0 && len(l.flight) < raftentry.MaxInFlight {
		b := l.waiting[0]
		if l.flying > 0 && l.flying+len(b.payload) > MaxInFlightBytes {
			break
		}
		linger = l.lingerLocked(now)
		if linger > 0 {
			break
		}
		l.waiting[0] = nil
		l.waiting = l.waiting[1:]
		l.unsent -= len(b.payload) - raftentry.HeaderBytes
		l.room.Broadcast()
		l.seq++
		l.lastSent = len(b.props)
		b.epoch = l.epoch
		b.seq = l.seq
		if l.stream != 0 {
			b.epoch = l.stream
		}
		// Add it to flight before it is sent, since it may be applied before propose returns.
		l.flight = append(l.flight, b)
		l.flying += len(b.payload)
		l.mu.Unlock()
		if !l.try(b, now) {
			return 0
		}
		l.mu.Lock()
	}
	l.mu.Unlock()
	return linger
}

// try sends a batch to the Raft group. It returns false if Dragonboat refused it. Dragonboat copies the payload.
func (l *Log) try(b *batch, now time.Time) bool {
	b.seal(b.epoch, b.seq, l.attempt)
	if l.Proxied() {
		b.result = nil
		return l.client.Relay(b.payload)
	}
	rs, err := l.env.Host.Propose(l.session, b.payload, l.env.Timing.Request())
	if err != nil { // it is certainly not in the log: Dragonboat is busy or knows no leader
		b.result = nil
		l.resendAt = now.Add(l.env.Timing.RTT)
		return false
	}
	b.result = rs
	return true
}

// Applied implements observer.
func (l *Log) Applied(epoch, seq uint64, entries []bourse.Entry) {
	if l.groupID != 1 && l.env.Cluster.Placed() {
		l.server.KeepAnswers(epoch, seq, entries)
	}
	l.mu.Lock()
	if len(l.flight) == 0 || l.flight[0].epoch != epoch || l.flight[0].seq > seq || l.Proxied() {
		l.mu.Unlock() // the batch is from another node, or its proposals have ended
		if l.compaction.SnapshotDue() {
			l.Poke()
		}
		return
	}
	b := l.flight[0]
	invariant.Check(b.seq == seq && len(b.props) == len(entries),
		"epoch %d: batch %d with %d commands applied, in flight first is %d with %d", epoch, seq, len(entries), b.seq, len(b.props))
	l.flight[0] = nil
	l.flight = l.flight[1:]
	l.flying -= len(b.payload)
	l.mu.Unlock()
	for i, p := range b.props {
		p.Done(entries[i].Answer, nil)
	}
	l.Poke()
}

// Gap implements observer.
func (l *Log) Gap(epoch uint64, attempt uint32) {
	l.server.NoteGap(epoch, attempt)
	if l.Proxied() {
		return
	}
	l.mu.Lock()
	// Batches of an earlier attempt were already sent again.
	if (epoch == l.epoch || epoch == l.stream) && attempt == l.attempt {
		l.missing = true
	}
	l.mu.Unlock()
	l.Poke()
}

// Skipped implements observer. Some of the batches in flight may be in the snapshot, but their answers are lost.
func (l *Log) Skipped(epoch uint64) {
	l.server.EndSessions()
	if l.Proxied() {
		return
	}
	l.mu.Lock()
	lost := l.passedLocked()
	if len(l.flight) > 0 && l.flight[0].epoch <= epoch {
		lost = l.takeFlightLocked()
	}
	over := l.epoch != 0
	l.mu.Unlock()
	l.fail(lost, bourse.ErrUnknownOutcome)
	if over {
		l.stepDown()
	}
	l.Poke()
}

func (l *Log) takeWaitingLocked() []*batch {
	bs := l.waiting
	l.waiting = nil
	l.unsent = 0
	l.room.Broadcast()
	return bs
}

func (l *Log) takeFlightLocked() []*batch {
	bs := l.flight
	l.flight = nil
	l.flying = 0
	return bs
}

// fail ends the proposals in the batches with the error why. The caller holds fsm.Replica.mu.
func (l *Log) fail(bs []*batch, why error) {
	if len(bs) == 0 {
		return
	}
	err := fmt.Errorf("replicate: shard %d: %w", l.groupID, why)
	for _, b := range bs {
		for _, p := range b.props {
			p.Done(bourse.Answer{}, err)
		}
	}
}

// giveUp ends all proposals in flight with ErrUnknownOutcome.
func (l *Log) giveUp() {
	l.replica.Lock()
	defer l.replica.Unlock()
	l.mu.Lock()
	bs := l.takeFlightLocked()
	l.mu.Unlock()
	l.fail(bs, bourse.ErrUnknownOutcome)
}
