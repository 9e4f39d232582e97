package group

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
)

// A degraded node applies nothing, so it never learns the outcome of its proposals. The same holds for all nodes while too many members are
// degraded. That can last until somebody enlarges a volume. So the callers get an error after Node.Lease, which is also when the consumers
// of the node end.
//
// Publishers also get an error if their group has lost its majority while the rest of the cluster works. Their publishes would otherwise
// use up Options.MaxPending, and block the publishes to all other queues.

// errTooFewReplicas is the cause in the second case. It does not match ErrNoQuorum, which would promise that the proposal has had no
// effect.
var errTooFewReplicas = errors.New("too few replicas of the queue are up; Stats names the nodes to start")

// stall is what run knows about a log that may be stuck.
type stall struct {
	oldest *batch    // the oldest batch that is not applied yet, or nil
	since  time.Time // when it became the oldest, or callers were last answered
}

// endStall ends proposals with ErrUnknownOutcome if none was applied for a whole lease because of full disks or lost replicas. Their
// batches stay queued, since a stream must have no gaps, and the acks among them free space.
func (l *Log) endStall(now time.Time) {
	full := l.env.Space.Degraded()
	if full == nil && !l.hasLeader && l.env.Cluster.StalledAlone(l.groupID) {
		full = errTooFewReplicas
	}
	l.mu.Lock()
	oldest := l.oldestLocked()
	if oldest != l.stall.oldest {
		l.stall = stall{oldest, now}
		l.stalled = nil
	} else if full == nil {
		l.stalled = nil
	}
	l.mu.Unlock()
	if full == nil || oldest == nil || now.Sub(l.stall.since) < l.env.Timing.Lease() {
		return
	}
	l.stall.since = now

	l.replica.Lock()
	defer l.replica.Unlock()
	var ended batch
	l.mu.Lock()
	stalled := slices.Concat(l.inFlight, l.waiting)
	for _, b := range stalled {
		for i, p := range b.proposals {
			if diskspace.AddsData(p) || !errors.Is(full, errTooFewReplicas) {
				ended.proposals = append(ended.proposals, p)
				b.proposals[i] = answered{}
			}
		}
	}
	l.stalled = full
	if errors.Is(full, errTooFewReplicas) {
		l.stalled = fmt.Errorf("%w: %w", bourse.ErrNoQuorum, full)
	}
	l.room.Broadcast()
	l.mu.Unlock()
	for _, b := range stalled {
		b.awaitBodies()
	}
	l.fail([]*batch{&ended}, fmt.Errorf("%w: %w", bourse.ErrUnknownOutcome, full))
}

func (l *Log) oldestLocked() *batch {
	switch {
	case len(l.inFlight) > 0:
		return l.inFlight[0]
	case len(l.waiting) > 0:
		return l.waiting[0]
	}
	return nil
}

// answered replaces a proposal that has ended while its batch is still queued. The batch may stall for many leases, so endStall can see the
// replacement again.
type answered struct{}

// AppendTo implements logapi.Proposal. The command is in the batch already.
func (answered) AppendTo(dst []byte) []byte { return dst }

// Durable implements logapi.Proposal. No caller waits for the command any more.
func (answered) Durable() bool { return false }

// Done implements logapi.Proposal.
func (answered) Done(logapi.Answer, error) {}
