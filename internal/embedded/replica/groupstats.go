package replica

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// largestOfQueue asks for the N largest message groups of a queue.
type largestOfQueue struct {
	Queue model.QueueID
	N     int
}

// groupInQueue names a message group of a queue.
type groupInQueue struct {
	Queue model.QueueID
	Group string
}

// groupsInQueue names several message groups of a queue.
type groupsInQueue struct {
	Queue  model.QueueID
	Groups []string
}

var (
	callFullGroup     = newHostCall("fullGroup", statsOf, (*Stats).findFullGroup)
	callLargestGroups = newHostCall("largestGroups", statsOf, (*Stats).readLargestGroups)
	callGroupStats    = newHostCall("groupStats", statsOf, (*Stats).readGroup)
)

// LargestGroups returns the n message groups of a queue with the largest backlogs. The error is ErrNotFound if the replica does not have
// the queue.
func (s *Stats) LargestGroups(ctx context.Context, queue model.QueueID, n int) ([]model.GroupStats, error) {
	return callLargestGroups.do(ctx, s, largestOfQueue{queue, n})
}

func (s *Stats) readLargestGroups(_ context.Context, a largestOfQueue) (largest []model.GroupStats, _ error) {
	if !s.state.InQueue(a.Queue, func(q *machine.Queue) { largest = q.LargestGroups(a.N, s.state.NowLocked()) }) {
		return nil, engine.ErrNotFound
	}
	return largest, nil
}

// Group is LargestGroups for one message group, which may be empty.
func (s *Stats) Group(ctx context.Context, queue model.QueueID, group string) (model.GroupStats, error) {
	return callGroupStats.do(ctx, s, groupInQueue{queue, group})
}

func (s *Stats) readGroup(_ context.Context, a groupInQueue) (stats model.GroupStats, _ error) {
	if !s.state.InQueue(a.Queue, func(q *machine.Queue) { stats = q.GroupStats(a.Group, s.state.NowLocked()) }) {
		return stats, engine.ErrNotFound
	}
	return stats, nil
}

// FullGroup returns the first of some message groups that has reached Queue.GroupMaxMessages. It returns "" if none has, or if the queue is
// gone.
func (s *Stats) FullGroup(ctx context.Context, queue model.QueueID, groups []string) (string, error) {
	return callFullGroup.do(ctx, s, groupsInQueue{queue, groups})
}

func (s *Stats) findFullGroup(_ context.Context, a groupsInQueue) (full string, _ error) {
	s.state.InQueue(a.Queue, func(q *machine.Queue) {
		if i := slices.IndexFunc(a.Groups, q.GroupIsFull); i >= 0 {
			full = a.Groups[i]
		}
	})
	return full, nil
}
