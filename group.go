package bourse

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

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

// GroupStats is LargestGroups for one message group. A group that has no messages is not an error: its figures are zero. With Queue.Shards
// it reads the shard that the group is assigned to. A remote client needs the permission to publish to the queue or to consume from it.
func (b *Broker) GroupStats(ctx context.Context, queue, group string) (GroupStats, error) {
	g, err := b.visible(ctx).GroupStats(ctx, queue, group)
	if err != nil {
		return GroupStats{}, errorf("statistics of the message group %.255q of %.255q: %w", group, queue, err)
	}
	return groupStatsOf(&g), nil
}

// LargestGroups returns the n message groups of a queue that have the largest backlogs, largest first, and equal ones by ID. n is 1 to
// MaxListedGroups. Groups without a backlog are left out. If equal groups compete for the last places, those that have had their backlog
// longest are listed, so the list of an idle queue does not change. A restart or another node may choose others.
//
// Its cost depends on n, and not on the number of groups. It covers all shards, and includes every publish that was confirmed on any node
// before the call. A remote client needs the permission to consume from the queue.
//
// Errors: an *InvalidError, ErrNotFound, ErrLocked, ErrClosed, ErrNoQuorum or ctx.Err().
func (b *Broker) LargestGroups(ctx context.Context, queue string, n int) ([]GroupStats, error) {
	largest, err := b.visible(ctx).LargestGroups(ctx, queue, n)
	if err != nil {
		return nil, errorf("largest message groups of %.255q: %w", queue, err)
	}
	return convertEach(largest, groupStatsOf), nil
}

// MaxListedGroups is the number of message groups that one call returns at most.
const MaxListedGroups = 1000

// PauseGroup stops the deliveries of one Message.GroupID in a queue until ResumeGroup, and returns when that is durable. It is idempotent.
// The group need not have messages yet, and stays paused across restarts, Purge and Update, until its queue is deleted. Pause and Resume of
// the queue do not change it. Its cost does not depend on the size of the backlog.
//
// The queue keeps delivering all other messages, whatever their priority. Unacked deliveries of the group, including prefetched ones, keep
// their deadlines and can be settled; if they are requeued, they wait too. Get returns ErrHeldBack if it finds no message to deliver while
// those of a paused group are ready.
//
// Publishing to the group continues. Its messages still expire, those with a TTL of NoWait at once. They count against Queue.MaxMessages
// and Options.MemoryLimit, and a full queue evicts them like any others. Set Queue.GroupMaxMessages to keep a paused group from filling its
// queue. QueueStats counts them in Ready and in PausedReady, and leaves them out of Oldest.
//
// With Queue.Shards the call goes to the shard that the group is assigned to, and the name of another shard is refused. A remote client
// needs the permission to configure the queue, as for Pause.
//
// Errors: an *InvalidError if group is empty or cannot be a GroupID; ErrTooMany beyond MaxConfiguredGroups; ErrDiskFull, unless the call
// changes nothing; ErrNotFound, ErrLocked, ErrClosed, ErrNoQuorum or ErrUnknownOutcome.
func (b *Broker) PauseGroup(ctx context.Context, queue, group string) error {
	if err := b.backend.ControlGroup(ctx, queue, model.GroupChange{Group: group, Action: model.GroupPause}); err != nil {
		return errorf("pause the message group %.255q of %.255q: %w", group, queue, err)
	}
	return nil
}

// ResumeGroup restarts the deliveries of a paused message group immediately. The group keeps its limits. It is idempotent, and works on a
// full disk and at MaxConfiguredGroups. The other errors are those of PauseGroup.
func (b *Broker) ResumeGroup(ctx context.Context, queue, group string) error {
	if err := b.backend.ControlGroup(ctx, queue, model.GroupChange{Group: group, Action: model.GroupResume}); err != nil {
		return errorf("resume the message group %.255q of %.255q: %w", group, queue, err)
	}
	return nil
}

// SetGroupLimits gives one Message.GroupID of a queue a concurrency and a rate of its own, and returns when that is durable. They replace
// Queue.GroupConcurrency and Queue.GroupRate for this group, whether they are higher or lower, and also if the queue has no GroupRate.
// Queue.Concurrency and Queue.Rate still apply. Each call replaces both limits, and leaves a pause as it is. The limits last like a pause,
// see PauseGroup.
//
// A higher limit takes effect immediately. After a lower concurrency, running jobs finish, and the next starts when the group is below it.
// A different rate starts with its full Burst. Setting the same rate again changes nothing, so a program can set its limits at each start.
// An Update of the queue's GroupRate does not affect a group with its own rate.
//
// The zero GroupLimits clears the limits, which works on a full disk and at MaxConfiguredGroups. Errors are those of PauseGroup, and an
// *InvalidError that names a field of l.
func (b *Broker) SetGroupLimits(ctx context.Context, queue, group string, l GroupLimits) error {
	limits := model.GroupLimits{Concurrency: l.Concurrency, Rate: model.Rate(l.Rate)}
	change := model.GroupChange{Group: group, Action: model.GroupSetLimits, Limits: limits}
	if err := b.backend.ControlGroup(ctx, queue, change); err != nil {
		return errorf("set the limits of the message group %.255q of %.255q: %w", group, queue, err)
	}
	return nil
}

// ConfiguredGroups lists the message groups of a queue that are paused or have limits, with their statistics, whether or not they have
// messages. It returns up to n groups whose IDs follow after, in byte order, from all shards. n is 1 to MaxListedGroups. Pass "" for the
// first page, and the last ID of a page for the next; a page with fewer than n groups is the last.
//
// It includes every change that was confirmed on any node before the call. Permission and errors are those of LargestGroups.
func (b *Broker) ConfiguredGroups(ctx context.Context, queue, after string, n int) ([]GroupStats, error) {
	page, err := b.visible(ctx).ConfiguredGroups(ctx, queue, after, n)
	if err != nil {
		return nil, errorf("configured message groups of %.255q: %w", queue, err)
	}
	return convertEach(page, groupStatsOf), nil
}

// MaxConfiguredGroups is how many message groups of a queue, or of each of its shards, may be paused or have limits at a time.
const MaxConfiguredGroups = model.MaxConfiguredGroups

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
