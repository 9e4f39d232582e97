package group

import (
	"time"

	"github.com/boursemq/bourse/internal/logapi"
)

// A Raft entry costs three nodes nine messages and three fsyncs, whether it has one command or hundreds. Three rules make entries fewer:
//
//   - On a busy node, a batch that is not full waits for the next round; see package rounds.
//   - Under load the log yields before it sends, so that the callers which its last batch has woken get into one batch. Otherwise the
//     first of them would leave alone, and 64 handlers would soon travel in a dozen batches that queue behind each other's fsyncs.
//   - A batch lingers if nothing waits for any of its commands, which the broker says of acks on a quiet queue. Otherwise every message
//     would take two entries, and a publish would wait for the fsync of the previous ack.
//
// On a slow disk, package rounds counts the callers that return, which is more exact than yielding.
//
// All this only delays a batch. It changes neither the order of commands nor what is fsynced before a command is applied.

// maxLinger is how long a batch lingers at most.
const maxLinger = 10 * time.Millisecond

// canWait reports whether p may linger, see logapi.Proposal.
func canWait(p logapi.Proposal) bool {
	waiter, ok := p.(interface{ CanWait() bool })
	return ok && waiter.CanWait()
}

// noteUrgencyLocked is called when p was added to the last batch. It reports whether run has to be woken for that batch.
func (l *Log) noteUrgencyLocked(p logapi.Proposal) bool {
	b := l.waiting[len(l.waiting)-1]
	due := b.urgent || b.sendAt.IsZero()
	if !canWait(p) {
		b.urgent = true
		b.awaited++
		moreExpected := l.pace.Proposed()
		due = !moreExpected || b.awaited == 1
	}
	return due && !l.enlisted || b.full() || len(l.waiting) > 1
}

// hurry makes a lingering batch due now. A caller of CatchUp is about to read, and expects its earlier acks to have taken effect.
func (l *Log) hurry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) > 0 && !l.waiting[0].urgent {
		l.waiting[0].urgent = true
		l.Poke()
	}
}

// lingerLocked returns how much longer the first waiting batch stays open, or 0 if it is due. returning is how much longer callers are
// expected to return.
func (l *Log) lingerLocked(now time.Time, returning time.Duration) time.Duration {
	b := l.waiting[0]
	if b.full() || len(l.waiting) > 1 || l.closing {
		return 0
	}
	if b.urgent {
		return returning
	}
	if b.sendAt.IsZero() {
		b.sendAt = now.Add(maxLinger)
	}
	return max(b.sendAt.Sub(now), 0)
}

// awaitsRoundLocked reports whether the first waiting batch, which is due, stays open until the node's next round. Full batches leave at
// once, so pipelines stay deep. So do those of the metadata group, which renew the node's lease.
func (l *Log) awaitsRoundLocked(now time.Time) bool {
	if l.waiting[0].full() || len(l.waiting) > 1 || l.closing || l.groupID == 1 {
		return false
	}
	l.enlisted = !l.pace.MayJoin(len(l.inFlight), now)
	return l.enlisted
}

// moreLikely reports whether more commands are likely to join the batch that is about to be sent. It is false for a single caller that
// waits for each outcome, so that such a caller is never delayed.
func (l *Log) moreLikely() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pace.CountsCallers() {
		return false
	}
	return len(l.waiting) == 1 && l.waiting[0].urgent && !l.waiting[0].full() && (len(l.inFlight) > 0 || l.lastSent > 1)
}
