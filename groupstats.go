package bourse

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// MaxListedGroups is the number of message groups that one call returns at most.
const MaxListedGroups = 1000

// GroupStats is a snapshot of one message group of a queue: the messages with one Message.GroupID. A dead letter that is leaving the
// queue counts in none of its figures.
type GroupStats struct {
	ID      string // Message.GroupID
	Backlog int    // Ready + Delayed, which counts against Queue.GroupMaxMessages
	Ready   int    // messages waiting for a consumer, or for their turn within the group
	Delayed int    // messages waiting for their delivery time, or for the end of a backoff
	Unacked int    // messages delivered and not yet settled, including cancelled ones whose handlers have not returned
	// Suspended counts the durable jobs in a Sleep or an Await. They count in no other figure, and against no limit of the group.
	Suspended int
	// Oldest is the time since the arrival of the group's oldest message that is ready or in a backoff, or 0 if there is none. A message
	// with Delay or DeliverAt is left out until it is due, so a job for next week does not hide how far the group is behind.
	Oldest time.Duration
	Paused bool        // the group itself is paused, whether or not its queue is
	Limits GroupLimits // see Broker.SetGroupLimits, with the defaults of Rate filled in; zero: those of the queue
}

// GroupLimits are the limits of one message group. For a field that is zero, the setting of the queue applies.
type GroupLimits struct {
	Concurrency int  // replaces Queue.GroupConcurrency: 1 to MaxGroupConcurrency, or NoLimit
	Rate        Rate // replaces Queue.GroupRate; Rate{Deliveries: NoLimit} exempts the group from it
}

// LargestGroups returns the n message groups of a queue that have the largest backlogs, largest first, and equal ones by ID. n is 1 to
// MaxListedGroups. Groups without a backlog are left out. If equal groups compete for the last places, those that have had their backlog
// longest are listed, so the list of an idle queue does not change. A restart or another node may choose others.
//
// Its cost depends on n, and not on the number of groups. It covers all shards, and includes every publish that was confirmed on any node
// before the call. A remote client needs the permission to consume from the queue.
//
// Errors: an *InvalidError, ErrNotFound, ErrLocked, ErrClosed, ErrNoQuorum or ctx.Err(); ErrOldMember or remote.ErrUnsupported if the
// queue is on a node or a server of an earlier release.
func (b *Broker) LargestGroups(ctx context.Context, queue string, n int) ([]GroupStats, error) {
	largest, err := b.backend.LargestGroups(ctx, queue, n)
	if err != nil {
		return nil, errorf("largest message groups of %.255q: %w", queue, err)
	}
	return convertEach(largest, groupStatsOf), nil
}

// GroupStats is LargestGroups for one message group. A group that has no messages is not an error: its figures are zero. With Queue.Shards
// it reads the shard that the group is assigned to. A remote client needs the permission to publish to the queue or to consume from it.
func (b *Broker) GroupStats(ctx context.Context, queue, group string) (GroupStats, error) {
	g, err := b.backend.GroupStats(ctx, queue, group)
	if err != nil {
		return GroupStats{}, errorf("statistics of the message group %.255q of %.255q: %w", group, queue, err)
	}
	return groupStatsOf(&g), nil
}

func groupStatsOf(g *model.GroupStats) GroupStats {
	return GroupStats{
		ID: g.ID, Backlog: g.Backlog, Ready: g.Ready, Delayed: g.Delayed, Unacked: g.Unacked, Suspended: g.Suspended, Oldest: g.Oldest,
		Paused: g.Paused, Limits: GroupLimits{Concurrency: g.Limits.Concurrency, Rate: Rate(g.Limits.Rate)},
	}
}

// largestOfShards returns QueueStats.LargestGroups for a sharded queue. Each shard lists up to n groups.
func largestOfShards(shards []backend.QueueStats, n int) []GroupStats {
	lists := make([][]model.GroupStats, len(shards))
	for i := range shards {
		lists[i] = shards[i].LargestGroups
	}
	return convertEach(model.MergeGroups(n, lists), groupStatsOf)
}
