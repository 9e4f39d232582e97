package group

import (
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// send resends the batches that need it, and then sends new ones as far as the limits allow. It returns the time until a lingering batch is
// due, or 0 if none lingers. leads says whether the replica on this node leads.
func (l *Log) send(now time.Time, leads bool) (linger time.Duration) {
	l.mu.Lock()
	l.enlisted = false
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
	if len(l.inFlight) == 0 {
		l.streaming.leaderChanges = l.leaderChanges.Load()
	}
	returning := l.pace.Wait(now)
	for l.epoch+l.stream != 0 && len(l.waiting) > 0 && len(l.inFlight) < raftentry.MaxInFlight {
		b := l.waiting[0]
		if l.inFlightBytes > 0 && l.inFlightBytes+len(b.payload) > MaxInFlightBytes {
			break
		}
		linger = l.lingerLocked(now, returning)
		if linger > 0 {
			break
		}
		if l.awaitsRoundLocked(now) {
			break
		}
		if !l.pace.Admit(leads, len(l.inFlight)) {
			l.mu.Unlock()
			return returning
		}
		l.waiting[0] = nil
		l.waiting = l.waiting[1:]
		l.unsentBytes -= len(b.payload) - raftentry.HeaderBytes
		l.room.Broadcast()
		l.seq++
		l.lastSent = len(b.proposals)
		b.epoch = l.epoch
		b.seq = l.seq
		if l.stream != 0 {
			b.epoch = l.stream
		}
		l.pace.Sending(b.awaited, len(l.inFlight), now)
		// The batch must be in flight before it is sent, since it may be applied before Propose returns.
		l.inFlight = append(l.inFlight, b)
		l.inFlightBytes += len(b.payload)
		l.mu.Unlock()
		if !l.sendBatch(b, now) {
			return 0
		}
		l.mu.Lock()
	}
	defer l.mu.Unlock()
	if returning > 0 {
		return returning
	}
	l.pace.Sent(leads)
	return linger
}

// sendBatch passes a batch to Dragonboat, to the leader or to the host, and reports whether that has taken it. The payload is copied.
func (l *Log) sendBatch(b *batch, now time.Time) bool {
	b.awaitBodies()
	b.putHeader(b.epoch, b.seq, l.attempt)
	b.sending = sending{}
	if l.Proxied() {
		return l.client.Relay(b.payload)
	}
	if b.epoch&raftentry.StreamBit != 0 && l.pace.Forward(l.session, b.payload) {
		b.forwardedUntil = now.Add(l.env.Timing.Request())
		return true
	}
	rs, err := l.env.Host.Propose(l.session, b.payload, l.env.Timing.Request())
	if err != nil { // it is certainly not in the log: Dragonboat is busy or knows no leader
		l.resendAt = now.Add(l.env.Timing.RTT)
		return false
	}
	b.result = rs
	return true
}

// Applied implements fsm.Observer.
func (l *Log) Applied(epoch, seq uint64, entries []logapi.Entry) {
	if l.groupID != 1 && l.env.Cluster.Placed() {
		l.server.KeepAnswers(epoch, seq, entries)
	}
	l.mu.Lock()
	if len(l.inFlight) == 0 || l.inFlight[0].epoch != epoch || l.inFlight[0].seq > seq || l.Proxied() {
		l.mu.Unlock() // the batch is from another node, or its proposals have ended
		if l.compaction.SnapshotDue() {
			l.Poke()
		}
		return
	}
	b := l.inFlight[0]
	invariant.Check(b.seq == seq && len(b.proposals) == len(entries),
		"epoch %d: batch %d with %d commands applied, in flight first is %d with %d", epoch, seq, len(entries), b.seq, len(b.proposals))
	l.pace.Answering(b.awaited)
	more := l.finishFirstLocked()
	b.recycleLocked()
	l.mu.Unlock()
	for i, p := range b.proposals {
		finish(p, entries[i].Cmd, entries[i].Answer)
	}
	l.pace.Applied(b.awaited, more)
	l.Poke()
}

// finish gives a proposal the answer to its command.
func finish(p logapi.Proposal, cmd []byte, a logapi.Answer) {
	if a.Code != 0 {
		if r, ok := p.(interface{ Refused(cmd []byte) }); ok {
			r.Refused(cmd)
		}
	}
	p.Done(a, nil)
}

// finishFirstLocked removes the first batch in flight, which has been applied. It reports whether another batch is due.
func (l *Log) finishFirstLocked() (more bool) {
	b := l.inFlight[0]
	l.inFlight[0] = nil
	l.inFlight = l.inFlight[1:]
	l.inFlightBytes -= len(b.payload)
	return len(l.waiting) > 0 && l.waiting[0].urgent
}

// Gap implements fsm.Observer.
func (l *Log) Gap(epoch uint64, attempt uint32) {
	l.server.NoteGap(epoch, attempt)
	if l.Proxied() {
		return
	}
	l.mu.Lock()
	// Batches of an earlier attempt were already sent again.
	if (epoch == l.epoch || epoch == l.stream) && attempt == l.attempt {
		l.gapSeen = true
	}
	l.mu.Unlock()
	l.Poke()
}

// Skipped implements fsm.Observer. Some of the batches in flight may be in the snapshot, but their answers are lost.
func (l *Log) Skipped(epoch uint64) {
	l.server.EndSessions()
	if l.Proxied() {
		return
	}
	l.mu.Lock()
	lost := l.takeSkippedLocked()
	if len(l.inFlight) > 0 && l.inFlight[0].epoch <= epoch {
		lost = l.takeInFlightLocked()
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
	l.enlisted = false
	l.unsentBytes = 0
	l.room.Broadcast()
	return bs
}

func (l *Log) takeInFlightLocked() []*batch {
	bs := l.inFlight
	l.inFlight = nil
	l.inFlightBytes = 0
	return bs
}

// fail ends the proposals in the batches with the error why. The caller holds the lock of the replica.
func (l *Log) fail(bs []*batch, why error) {
	if len(bs) == 0 {
		return
	}
	err := fmt.Errorf("replicate: Raft group %d: %w", l.groupID, why)
	for _, b := range bs {
		b.awaitBodies()
		for _, p := range b.proposals {
			p.Done(logapi.Answer{}, err)
		}
	}
}

// giveUp ends all proposals in flight with ErrUnknownOutcome.
func (l *Log) giveUp() {
	l.replica.Lock()
	defer l.replica.Unlock()
	l.mu.Lock()
	bs := l.takeInFlightLocked()
	l.mu.Unlock()
	l.fail(bs, bourse.ErrUnknownOutcome)
}
