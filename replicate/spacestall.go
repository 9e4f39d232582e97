package replicate

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
)

// A degraded node applies nothing, so it never learns the outcome of its proposals. Nor does any node while too many members are degraded.
// That can last until somebody enlarges a volume, so the callers get an error after Node.Lease, when the consumers of the node end too.

// stall is what run knows about a log that may be stuck.
type stall struct {
	oldest *batch    // that is not applied; nil: there is none
	since  time.Time // when it became the oldest, or callers were last answered
}

// endStall ends all proposals with ErrUnknownOutcome and ErrDiskFull if none was applied for a lease, and disks are the cause. Their
// batches stay, since later ones of the stream need them, and the acks among them free space.
func (l *shardLog) endStall(now time.Time) {
	full := l.node.Degraded()
	l.mu.Lock()
	oldest := l.oldestLocked()
	if oldest != l.stall.oldest {
		l.stall, l.stalled = stall{oldest, now}, nil
	} else if full == nil {
		l.stalled = nil
	}
	l.mu.Unlock()
	if full == nil || oldest == nil || now.Sub(l.stall.since) < l.node.lease {
		return
	}
	l.stall.since = now

	l.replica.run.Lock()
	defer l.replica.run.Unlock()
	var ended batch
	l.mu.Lock()
	for _, b := range slices.Concat(l.flight, l.waiting) {
		for i, p := range b.props {
			ended.props, b.props[i] = append(ended.props, p), answered{}
		}
	}
	l.stalled = full
	l.room.Broadcast()
	l.mu.Unlock()
	l.fail([]*batch{&ended}, fmt.Errorf("%w: %w", bourse.ErrUnknownOutcome, full))
}

func (l *shardLog) oldestLocked() *batch {
	switch {
	case len(l.flight) > 0:
		return l.flight[0]
	case len(l.waiting) > 0:
		return l.waiting[0]
	}
	return nil
}

// answered takes the place of a proposal that has ended before its batch.
type answered struct{ bourse.Proposal }

// Done implements bourse.Proposal.
func (answered) Done(bourse.Answer, error) {}
