package server

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handleAction(protocol.PublishAtomic, asPublish, (*session).publishAtomic)
	handle(protocol.Purge, afterPublishes, func(c *session, ctx context.Context, a protocol.Queue) (int, error) {
		if err := c.mayUse(ctx, Consume, a.Queue); err != nil {
			return 0, err
		}
		return c.visible().Purge(ctx, a.Queue)
	})
	handleAction(protocol.Pause, afterPublishes, func(c *session, ctx context.Context, a protocol.Pausing) error {
		if err := c.mayUse(ctx, Configure, a.Queue); err != nil {
			return err
		}
		return c.backend.Pause(ctx, a.Queue, a.Paused)
	})
	handleAction(protocol.Change, afterPublishes, (*session).change)
	handleAction(protocol.Reschedule, afterPublishes, (*session).change)
	handle(protocol.Replace, afterPublishes, (*session).replace)
	handle(protocol.Replay, largeResult, (*session).replay)
	handleAdministration(protocol.Compact, afterPublishes, func(c *session, ctx context.Context, _ protocol.None) error {
		return c.backend.Compact(ctx)
	})
	handleAdministration(protocol.Disconnect, atOnce, func(c *session, ctx context.Context, a protocol.Client) error {
		return c.backend.Disconnect(ctx, a.ID)
	})
	handleAdministration(protocol.RemoveNode, atOnce, func(c *session, ctx context.Context, a protocol.Node) error {
		return c.backend.RemoveNode(ctx, a.Node)
	})
	handleAdministration(protocol.Rebalance, atOnce, func(c *session, ctx context.Context, a protocol.Placing) error {
		return c.backend.Rebalance(ctx, a.Replicas)
	})
	handleAdministration(protocol.PauseMoves, atOnce, func(c *session, ctx context.Context, a protocol.Placing) error {
		return c.backend.PauseMoves(ctx, a.Paused)
	})
	handleAdministration(protocol.CancelRemoval, atOnce, func(c *session, ctx context.Context, a protocol.Node) error {
		return c.backend.CancelRemoval(ctx, a.Node)
	})
	handle(protocol.PlanRevival, atOnce, func(c *session, ctx context.Context, a protocol.Reviving) (engine.RevivalPlan, error) {
		if err := c.may(Access{Action: Administer}); err != nil {
			return engine.RevivalPlan{}, err
		}
		return c.backend.PlanRevival(ctx, a.Queue)
	})
	handleAdministration(protocol.Revive, atOnce, func(c *session, ctx context.Context, a protocol.Reviving) error {
		return c.backend.Revive(ctx, a.Queue, a.Plan)
	})
	handleAdministration(protocol.SetVoters, atOnce, func(c *session, ctx context.Context, a protocol.Voters) error {
		return c.backend.SetVoters(ctx, a.Voters)
	})
	handle(protocol.Backup, afterPublishes, (*session).backupPiece)

	handle(protocol.Browse, largeResult, (*session).browse)
	handle(protocol.Peek, largeResult, (*session).peek)
	handle(protocol.Arrivals, largeResult, (*session).arrivals)
	handle(protocol.Locate, atOnce, (*session).locate)
	handle(protocol.Track, afterPublishes, (*session).track)
	handle(protocol.Mark, afterPublishes, func(c *session, ctx context.Context, a protocol.Queue) (backend.Mark, error) {
		if err := c.mayUse(ctx, Consume, a.Queue); err != nil {
			return backend.Mark{}, err
		}
		return c.backend.Mark(ctx, a.Queue)
	})
	handle(protocol.Stats, largeResult, func(c *session, ctx context.Context, _ protocol.None) (backend.Stats, error) {
		stats, err := c.backend.Stats(ctx)
		if err != nil {
			return backend.Stats{}, err
		}
		for i := range stats.Queues {
			c.hideGroupIDs(ctx, &stats.Queues[i])
		}
		stats.JobProblems = c.jobHealth.AddTo(stats.JobProblems)
		c.hideProblemDetails(ctx, stats.JobProblems)
		if c.may(Access{Action: Administer}) != nil {
			stats.Clients = nil
			if stats.Offsite.Problem != "" { // The errors of a bucket name its address.
				stats.Offsite.Problem = "the backup to a bucket has a problem; the log of the server has the cause"
			}
			for i := range stats.Pinned {
				model.Withhold(&stats.Pinned[i].Flow)
			}
			for i := 0; stats.Flows != nil && i < len(stats.Flows.Attention); i++ {
				model.Withhold(&stats.Flows.Attention[i].Flow)
			}
		}
		return stats, nil
	})
	handle(protocol.QueueStats, largeResult, func(c *session, ctx context.Context, a protocol.Queue) (*backend.QueueStats, error) {
		stats, err := c.backend.QueueStats(ctx, a.Queue)
		if errors.Is(err, engine.ErrNotFound) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		c.hideGroupIDs(ctx, &stats)
		return &stats, nil
	})
	handle(protocol.CurrentStats, afterPublishes, func(c *session, ctx context.Context, a protocol.Queue) (backend.QueueStats, error) {
		if err := c.checkLock(ctx, a.Queue); err != nil {
			return backend.QueueStats{}, err
		}
		stats, err := c.backend.CurrentStats(ctx, a.Queue)
		c.hideGroupIDs(ctx, &stats)
		return stats, err
	})
	handleAction(protocol.KeepOrigin, atOnce, func(c *session, ctx context.Context, _ protocol.None) error {
		return c.backend.KeepOrigin(ctx)
	})
	handle(protocol.Uploads, atOnce, func(c *session, ctx context.Context, _ protocol.None) (backend.Uploads, error) {
		return c.backend.Uploads(ctx)
	})
	handleAction(protocol.AwaitRoom, asWatch, func(c *session, ctx context.Context, _ protocol.None) error {
		return c.backend.AwaitRoom(ctx)
	})
	handle(protocol.Activity, largeResult, func(c *session, ctx context.Context, a protocol.Queues) (backend.Activity, error) {
		if len(a.Queues) > model.MaxQueues { // bound the result, which is far larger than the names, by removing repeats
			a.Queues = slices.Compact(slices.Sorted(slices.Values(a.Queues)))
		}
		return c.backend.Activity(ctx, a.Queues)
	})
	handle(protocol.Consumers, largeResult, func(c *session, ctx context.Context, a protocol.Queue) ([]model.ConsumerStats, error) {
		return c.backend.Consumers(ctx, a.Queue)
	})
}

func (c *session) publishAtomic(ctx context.Context, a protocol.Transaction) error {
	if a.First.Stamp == nil || !a.First.Stamp.Valid() {
		return engine.Invalid("Stamp", "is missing or out of range")
	}
	last := *a.First.Stamp
	last.Seq += uint64(len(a.Messages))
	if !last.Valid() {
		return engine.Invalid("Stamp", "is out of range")
	}
	if err := c.mayPublishAll(a.Messages); err != nil {
		return err
	}
	if len(a.Rows) > 0 {
		if len(a.Rows) != len(a.Messages) || slices.ContainsFunc(a.Rows, func(s model.Stamp) bool { return !s.Valid() || !s.IsOfRow() }) {
			return engine.Invalid("Rows", "must have the stamp of a row for each message")
		}
		ctx = backend.WithRowStamps(ctx, a.Rows)
	}
	a.First.Stamp.Sender = c.senderOf(a.First.Stamp.Sender)
	err := c.backend.RelayAtomic(ctx, a.Messages, a.First)
	if err == nil {
		c.published.Add(uint64(len(a.Messages)))
	}
	return err
}

func (c *session) mayPublishAll(ms []model.Message) error {
	for i := range ms {
		if err := c.mayPublish(&ms[i]); err != nil {
			return backend.RefusedBy(ms, i, err)
		}
	}
	return nil
}

// mayLocate checks the permission on the queue of a locator, and that the locator's position can be stored in a command.
func (c *session) mayLocate(ctx context.Context, l backend.Locator) error {
	if !l.Position.Storable() {
		return engine.Invalid("Locator", "is not one that Browse returned")
	}
	return c.mayUse(ctx, Consume, l.Queue)
}

func (c *session) change(ctx context.Context, a protocol.Changing) error {
	valid := backend.Change{What: a.Change.What}
	switch a.Change.What { //nolint:exhaustive // the others carry a message, or are the broker's own
	case model.ChangeCancel:
		valid.Abort = a.Change.Abort
	case model.ChangePriority:
		valid.Priority = a.Change.Priority
	case model.ChangeReschedule:
		valid.Due = a.Change.Due
	default:
		valid.What = model.ChangePromote
	}
	if a.Change != valid {
		return engine.Invalid("Change", "is not a cancel, a promotion, a new priority or a new due time")
	}
	if err := c.mayLocate(ctx, a.Locator); err != nil {
		return err
	}
	return c.visible().Change(ctx, a.Locator, a.Change)
}

func (c *session) peek(ctx context.Context, l backend.Locator) (backend.Browsed, error) {
	if err := c.mayLocate(ctx, l); err != nil {
		return backend.Browsed{}, err
	}
	return c.visible().Peek(ctx, l)
}

func revisionOf(l backend.Locator, m *backend.Browsed) backend.Revision {
	l.QueueID = m.QueueID
	l.Position = m.Position
	return backend.Revision{Locator: l, Ref: m.Entry.Ref, Message: m.Message, Deaths: m.Deaths}
}

func (c *session) replace(ctx context.Context, a protocol.Replacing) (bool, error) {
	if err := c.may(Access{Action: Publish, Queue: a.Locator.Queue}); err != nil {
		return false, err
	}
	now, err := c.peek(ctx, a.Locator)
	err = cmp.Or(err, now.Err)
	if err != nil || now.Entry.Ref != a.Ref {
		return false, err
	}
	if err := c.mayAuthor(&now.Message); err != nil { // the new content would appear under the old user-id
		return false, err
	}
	r := revisionOf(a.Locator, &now)
	r.Message.Body = a.Message.Body
	r.Message.Headers = a.Message.Headers
	r.Message.Timestamp = a.Message.Timestamp
	return c.backend.Replace(ctx, r)
}

func (c *session) browse(ctx context.Context, r backend.BrowseRequest) (page protocol.Page, err error) {
	if r.Limit < 0 || r.Cursor.After.Seq > math.MaxInt64 {
		return page, engine.Invalid("BrowseOptions", "has a negative limit, or a position that Browse did not return")
	}
	err = c.mayUse(ctx, Consume, r.Queue)
	if err == nil {
		page.Messages, page.Next, err = c.visible().Browse(ctx, r, nil)
	}
	return page, err
}

func (c *session) arrivals(ctx context.Context, a protocol.Following) (found backend.Arrivals, err error) {
	if a.Limit < 0 || a.Limit > backend.MaxArrivals {
		return found, engine.Invalid("limit", "is %d, want 0 to %d", a.Limit, backend.MaxArrivals)
	}
	err = c.mayUse(ctx, Consume, a.Queue)
	if err != nil {
		return found, err
	}
	found, err = c.visible().Arrivals(ctx, a.Queue, a.After, a.Limit)
	var bodies [][]byte
	for i := range found.Messages {
		bodies = append(bodies, found.Messages[i].Message.Body)
	}
	outbound.AccountOf(ctx).Arrange(bodies)
	return found, err
}

// mayTrack checks the permission to look up a job. Publishers have it too, since they want to know what became of their jobs.
func (c *session) mayTrack(ctx context.Context, queue string) error {
	if err := c.mayPublishOrConsume(queue); err != nil {
		return err
	}
	return c.checkLock(ctx, queue)
}

func (c *session) track(ctx context.Context, a protocol.Tracking) (backend.Tracked, error) {
	if err := c.mayTrack(ctx, a.Queue); err != nil {
		return backend.Tracked{}, err
	}
	return c.backend.Track(ctx, a.Queue, a.ID, a.Durable)
}
