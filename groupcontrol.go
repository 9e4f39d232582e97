package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
)

// MaxConfiguredGroups is how many message groups of a queue, or of each of its shards, may be paused or have limits at a time.
const MaxConfiguredGroups = model.MaxConfiguredGroups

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
// changes nothing; ErrNotFound, ErrLocked, ErrClosed, ErrNoQuorum or ErrUnknownOutcome; ErrOldMember in a cluster without the feature
// tenants; remote.ErrUnsupported from a server of an earlier release.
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
	page, err := b.backend.ConfiguredGroups(ctx, queue, after, n)
	if err != nil {
		return nil, errorf("configured message groups of %.255q: %w", queue, err)
	}
	return convertEach(page, groupStatsOf), nil
}
