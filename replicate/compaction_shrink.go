package replicate

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/storage"
)

// compaction shrinks the directory of a node on request, and creates the compactors of its groups.
type compaction struct {
	env compactionEnv

	turn    turns         // lets one call of Compact run at a time
	groupID atomic.Uint64 // the group whose snapshots pack thoroughly; 0 if none
	cramped atomic.Bool   // such a snapshot has left blocks as they are for lack of disk space
}

// compactionEnv is what compaction needs from its node.
type compactionEnv struct {
	Dir           string
	SnapshotBytes int64 // from Config
	Timing        timings
	Cluster       *clusterMap
	Followers     *catchUps
	Space         *space
	Host          *raftHost
	Stopper       *stopper

	// Groups returns the compactors of the groups of which the node has a replica.
	Groups func() []*compactor
}

// newCompaction returns the compaction of a node.
func newCompaction(env compactionEnv) *compaction { return &compaction{env: env} }

// Compact does what replicate.Node.Compact describes.
func (c *compaction) Compact(ctx context.Context) error {
	if !c.env.Stopper.BeginCall() {
		return bourse.ErrClosed
	}
	defer c.env.Stopper.EndCall()
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.env.Stopper.Context(), cancel)()
	switch err := c.shrink(running); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case running.Err() != nil, errors.Is(err, storage.ErrClosed):
		return bourse.ErrClosed
	case errors.Is(err, storage.ErrDiskFull):
		return fmt.Errorf("%w: %w", bourse.ErrDiskFull, err)
	default:
		return storeError(err)
	}
}

func (c *compaction) shrink(ctx context.Context) error {
	end := c.turn.take(ctx, 0)
	if end == nil {
		return ctx.Err()
	}
	defer end()
	select {
	case <-c.env.Host.started():
	case <-ctx.Done():
		return ctx.Err()
	}
	defer c.groupID.Store(0)
	c.cramped.Store(false)
	for _, g := range c.env.Groups() {
		c.groupID.Store(g.groupID)
		if err := g.shrink(ctx); errors.Is(err, storage.ErrDiskFull) {
			c.cramped.Store(true) // the other groups may free space
		} else if err != nil {
			return err
		}
	}
	if c.env.Host.logStore() != nil { // the library's log store frees what was cut by itself
		if err := c.env.Host.logStore().Shrink(ctx); err != nil {
			return err
		}
	}
	if c.cramped.Load() {
		return fmt.Errorf("no space for snapshots or copies in %s: %w", c.env.Dir, storage.ErrDiskFull)
	}
	return nil
}

// shrink takes a snapshot, and returns when the log is cut.
func (c *compactor) shrink(ctx context.Context) error {
	for !stopped(c.replica.closing()) {
		space, index := c.env.Space.now(), c.replica.appliedIndex()
		if !space.snapshots {
			return storage.ErrDiskFull
		}
		option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true}
		if needed := c.needed(space, time.Now()); needed < index {
			option.CompactionIndex = needed
		} else if needed < index+compactOverhead && index > 1 { // the snapshot may be of a later entry than a follower has
			option.CompactionIndex = index - 1
		}
		attempt, cancel := context.WithTimeout(ctx, time.Hour) // the library wants a deadline
		at, err := c.env.Host.nodeHost().SyncRequestSnapshot(attempt, c.groupID, option)
		cancel()
		leader, _ := c.log.ledBy()
		switch {
		case err == nil:
			if option.CompactionIndex > 0 {
				at = min(option.CompactionIndex, at-1)
			}
			if c.awaitCut(ctx, at) {
				return nil
			}
		case errors.Is(err, dragonboat.ErrAborted) && space.Full:
			return storage.ErrDiskFull
		case errors.Is(err, dragonboat.ErrAborted) && !stopped(c.replica.closing()):
			return fmt.Errorf("snapshot of shard %d: %w", c.groupID, err)
		case !errors.Is(err, dragonboat.ErrRejected), c.replica.isRestoring(): // busy, or not ready
		case leader == 0 || space.Degraded:
			if index == c.replica.snapshotIndex() {
				return nil
			}
		default: // the library takes no second snapshot at one entry. A note means nothing.
			_, _ = c.env.Host.propose(c.env.Host.nodeHost().GetNoOPSession(c.groupID), note{}.encode(), c.env.Timing.timeout()) // it is repeated
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(c.env.Timing.RTT):
		}
	}
	return nil
}

// awaitCut reports whether the log is cut up to an entry soon. It is not if compact has asked for less meanwhile.
func (c *compactor) awaitCut(ctx context.Context, to uint64) bool {
	for range 5 * catchUpRTT {
		before, _ := c.log.storedRange()
		if b, ok := c.replica.logBodies(); ok {
			before = min(before, c.env.Host.logStore().CutTo(b.replicaInfo())) // the library tells the store last
		}
		if before >= to {
			return true
		}
		if ctx.Err() != nil || !c.env.Stopper.waits(c.env.Timing.RTT/5) {
			break
		}
	}
	return false
}

// packsThoroughly reports whether Compact is working on a group.
func (c *compaction) packsThoroughly(groupID uint64) bool {
	return c.groupID.Load() == groupID
}

// roomToPack reports whether Compact may write so many bytes. The blocks that they replace are freed only after the snapshot, so it must
// not take the space of publishes.
func (c *compaction) roomToPack(bytes int64) bool {
	if c.env.Space.measureSpace().Headroom > bytes {
		return true
	}
	c.cramped.Store(true)
	return false
}
