package group

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
)

// A degraded node applies nothing, so it never learns the outcome of its proposals. Nor does any node while too many members are degraded.
// That can last until somebody enlarges a volume, so the callers get an error after Node.Lease, when the consumers of the node end too.
//
// So do the publishers to a group that has lost its majority while the cluster goes on. Their publishes would otherwise use up
// Options.MaxPending, and stop those to all other queues.

// errStopped is the cause in that case. It is no ErrNoQuorum, which would say that a proposal has had no effect.
var errStopped = errors.New("too few replicas of the queue are up; Stats names the nodes to start")

// stall is what run knows about a log that may be stuck.
type stall struct {
	oldest *batch    // that is not applied; nil: there is none
	since  time.Time // when it became the oldest, or callers were last answered
}

// endStall ends proposals with ErrUnknownOutcome if none was applied for a lease, and disks or lost replicas are the cause. Their
// batches stay, since later ones of the stream need them, and the acks among them free space.
func (l *Log) endStall(now time.Time) {
	full := l.env.Space.Degraded()
	if full == nil && !l.hasLeader && l.env.Cluster.StalledAlone(l.groupID) {
		full = errStopped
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
	for _, b := range slices.Concat(l.flight, l.waiting) {
		for i, p := range b.props {
			if diskspace.AddsData(p) || !errors.Is(full, errStopped) {
				ended.props = append(ended.props, p)
				b.props[i] = answered{}
			}
		}
	}
	l.stalled = full
	if errors.Is(full, errStopped) {
		l.stalled = fmt.Errorf("%w: %w", bourse.ErrNoQuorum, full)
	}
	l.room.Broadcast()
	l.mu.Unlock()
	l.fail([]*batch{&ended}, fmt.Errorf("%w: %w", bourse.ErrUnknownOutcome, full))
}

func (l *Log) oldestLocked() *batch {
	switch {
	case len(l.flight) > 0:
		return l.flight[0]
	case len(l.waiting) > 0:
		return l.waiting[0]
	}
	return nil
}

// answered takes the place of a proposal that has ended before its batch. The batch may stall for many leases, so endStall meets it again.
type answered struct{}

// AppendTo implements bourse.Proposal. The command is in the batch already.
func (answered) AppendTo(dst []byte) []byte { return dst }

// Durable implements bourse.Proposal. No caller waits for the command any more.
func (answered) Durable() bool { return false }

// Done implements bourse.Proposal.
func (answered) Done(bourse.Answer, error) {}
