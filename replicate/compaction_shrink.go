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

// compaction is the state of Node.Compact.
type compaction struct {
	turn    turns         // one call at a time
	shard   atomic.Uint64 // the group whose snapshots pack thoroughly; 0: none
	cramped atomic.Bool   // such a snapshot has left blocks as they are for want of disk space
}

// Compact shrinks this node's directory to about the size of its contents; Broker.Compact calls it. It takes a snapshot of each group,
// copies waiting messages out of log entries and segments that are at least one eighth garbage, and frees the rest. Other nodes are not
// affected. Log stays if a follower that is catching up still needs it, or if the group has no leader and is unchanged since its last
// snapshot.
//
// Compact blocks until it is done, while the node keeps working. An error leaves the directory intact, and keeps the progress so far.
// Errors: ErrDiskFull, ErrClosed, ErrStorage, a *storage.CorruptError for data that cannot be copied, or ctx.Err().
func (n *Node) Compact(ctx context.Context) error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return bourse.ErrClosed
	}
	n.opens.Add(1)
	n.mu.Unlock()
	defer n.opens.Done()
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with this call, and touches nothing that would have to wait for it
		select {
		case <-n.stop:
			cancel()
		case <-running.Done():
		}
	}()
	switch err := n.shrink(running); {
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

func (n *Node) shrink(ctx context.Context) error {
	c := &n.compaction
	end := c.turn.take(ctx, 0)
	if end == nil {
		return ctx.Err()
	}
	defer end()
	select {
	case <-n.entry.hosted:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer c.shard.Store(0)
	c.cramped.Store(false)
	for _, l := range n.openLogs() {
		c.shard.Store(l.shard)
		if err := l.shrink(ctx); errors.Is(err, storage.ErrDiskFull) {
			c.cramped.Store(true) // the other groups may free space
		} else if err != nil {
			return err
		}
	}
	if n.store != nil { // the library's log store frees what was cut by itself
		if err := n.store.Shrink(ctx); err != nil {
			return err
		}
	}
	if c.cramped.Load() {
		return fmt.Errorf("no space for snapshots or copies in %s: %w", n.cfg.Dir, storage.ErrDiskFull)
	}
	return nil
}

// shrink takes a snapshot, and returns when the log is cut.
func (l *shardLog) shrink(ctx context.Context) error {
	n := l.node
	for !stopped(l.replica.closed) {
		space, index := n.space.now(), l.replica.index.Load()
		if !space.snapshots {
			return storage.ErrDiskFull
		}
		option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true}
		if needed := l.needed(space, time.Now()); needed < index {
			option.CompactionIndex = needed
		} else if needed < index+compactOverhead && index > 1 { // the snapshot may be of a later entry than a follower has
			option.CompactionIndex = index - 1
		}
		attempt, cancel := context.WithTimeout(ctx, time.Hour) // the library wants a deadline
		at, err := n.host.SyncRequestSnapshot(attempt, l.shard, option)
		cancel()
		leader, _ := l.ledBy()
		switch {
		case err == nil:
			if option.CompactionIndex > 0 {
				at = min(option.CompactionIndex, at-1)
			}
			if l.awaitCut(ctx, at) {
				return nil
			}
		case errors.Is(err, dragonboat.ErrAborted) && space.Full:
			return storage.ErrDiskFull
		case errors.Is(err, dragonboat.ErrAborted) && !stopped(l.replica.closed):
			return fmt.Errorf("snapshot of shard %d: %w", l.shard, err)
		case !errors.Is(err, dragonboat.ErrRejected), l.replica.restoring.Load(): // busy, or not ready
		case leader == 0 || space.Degraded:
			if index == l.replica.snapped.Load() {
				return nil
			}
		default: // the library takes no second snapshot at one entry. A note means nothing.
			_, _ = n.propose(n.host.GetNoOPSession(l.shard), note{}.encode(), n.timeout()) // it is repeated
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(n.cfg.RTT):
		}
	}
	return nil
}

// awaitCut reports whether the log is cut up to an entry soon. It is not if compact has asked for less meanwhile.
func (l *shardLog) awaitCut(ctx context.Context, to uint64) bool {
	n := l.node
	for range 5 * catchUpRTT {
		before, _ := n.stored(l.shard)
		if b, ok := l.replica.bodies().(*logBodies); ok {
			before = min(before, b.store.CutTo(b.id)) // the library tells the store last
		}
		if before >= to {
			return true
		}
		if ctx.Err() != nil || !n.waits(n.cfg.RTT/5) {
			break
		}
	}
	return false
}

// packsThoroughly reports whether Compact is working on a group. n may be nil.
func (n *Node) packsThoroughly(shard uint64) bool {
	return n != nil && n.compaction.shard.Load() == shard
}

// roomToPack reports whether Compact may write so many bytes. The blocks that they replace are freed only after the snapshot, so it must
// not take the space of publishes.
func (n *Node) roomToPack(bytes int64) bool {
	if n.space.segment == 0 || n.measureSpace().Headroom > bytes {
		return true
	}
	n.compaction.cramped.Store(true)
	return false
}
