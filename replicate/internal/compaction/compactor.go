package compaction

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/storage"
)

// Compactor shrinks the directory of a node on request, and creates the policies of its groups.
type Compactor struct {
	env Env

	running     chansync.KeyedMutex // lets one call of Compact or Scrub run at a time
	groupID     atomic.Uint64       // the group whose snapshots pack thoroughly; 0 if none
	lackedSpace atomic.Bool         // the running Compact has skipped work for lack of disk space
	scrubbed    atomic.Pointer[scrubbedGroup]
}

// Env is what compaction needs from its node.
type Env struct {
	Dir           string
	SnapshotBytes int64 // from Config
	Timing        timing.Timeouts
	Logger        *slog.Logger
	Disk          *diskhealth.Meter
	Cluster       *clustermap.Map
	Followers     *flowcontrol.Throttle
	Space         *diskspace.Monitor
	Shortages     *shortage.Watch
	Host          Host
	Stopper       *stopper.Stopper

	// Groups returns the policies of the groups of which the node has a replica.
	Groups func() []*Policy
}

// Host is what compaction needs from Dragonboat. rafthost.Host implements it, and describes the methods.
type Host interface {
	Started() <-chan struct{}
	LogStore() *raftlog.Store
	RequestSnapshot(groupID uint64, option dragonboat.SnapshotOption) error
	TakeSnapshot(ctx context.Context, groupID uint64, option dragonboat.SnapshotOption) (uint64, error)
	NoOPSession(groupID uint64) *client.Session
	Propose(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error)
}

// New returns the compactor of a node.
func New(env Env) *Compactor { return &Compactor{env: env} }

// Compact does what replicate.Node.Compact describes.
func (c *Compactor) Compact(ctx context.Context) error { return c.exclusively(ctx, c.shrink) }

// exclusively runs work when Dragonboat has started and no other work is running. It converts the error to one of the broker.
func (c *Compactor) exclusively(ctx context.Context, work func(context.Context) error) error {
	if !c.env.Stopper.BeginCall() {
		return bourse.ErrClosed
	}
	defer c.env.Stopper.EndCall()
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.env.Stopper.Context(), cancel)()
	switch err := c.inTurn(running, work); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case running.Err() != nil, errors.Is(err, storage.ErrClosed):
		return bourse.ErrClosed
	case errors.Is(err, storage.ErrDiskFull):
		return fmt.Errorf("%w: %w", bourse.ErrDiskFull, err)
	default:
		return datadir.StoreError(err)
	}
}

func (c *Compactor) inTurn(ctx context.Context, work func(context.Context) error) error {
	end := c.running.Lock(ctx, 0)
	if end == nil {
		return ctx.Err()
	}
	defer end()
	select {
	case <-c.env.Host.Started():
	case <-ctx.Done():
		return ctx.Err()
	}
	c.lackedSpace.Store(false)
	return work(ctx)
}

func (c *Compactor) shrink(ctx context.Context) error {
	if err := c.eachGroup(ctx, func(ctx context.Context, g *Policy) error { return g.shrink(ctx) }); err != nil {
		return err
	}
	if c.env.Host.LogStore() != nil { // Dragonboat's Pebble store frees what was cut by itself
		if err := c.env.Host.LogStore().Shrink(ctx); err != nil {
			return err
		}
	}
	return c.spaceErr()
}

// eachGroup calls snapshot for one group after the other, and makes that group pack thoroughly meanwhile.
func (c *Compactor) eachGroup(ctx context.Context, snapshot func(context.Context, *Policy) error) error {
	defer c.groupID.Store(0)
	for _, g := range c.env.Groups() {
		c.groupID.Store(g.groupID)
		if err := snapshot(ctx, g); errors.Is(err, storage.ErrDiskFull) {
			c.lackedSpace.Store(true) // the other groups may free space
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (c *Compactor) spaceErr() error {
	if c.lackedSpace.Load() {
		return fmt.Errorf("no space for snapshots or copies in %s: %w", c.env.Dir, storage.ErrDiskFull)
	}
	return nil
}

// shrink takes a snapshot, and returns when the log is cut.
func (c *Policy) shrink(ctx context.Context) error {
	for !chans.IsClosed(c.replica.Closed()) {
		space, index := c.env.Space.State(), c.replica.AppliedIndex()
		if !space.CanSnapshot {
			return storage.ErrDiskFull
		}
		option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true}
		if needed := c.needed(space, time.Now()); needed < index {
			option.CompactionIndex = needed
			// The snapshot may be taken at a later index than the follower has reached, so the cut must be explicit.
		} else if needed < index+rafthost.CompactionOverhead && index > 1 {
			option.CompactionIndex = index - 1
		}
		attempt, cancel := context.WithTimeout(ctx, time.Hour) // Dragonboat wants a deadline
		at, err := c.env.Host.TakeSnapshot(attempt, c.groupID, option)
		cancel()
		leader, _ := c.log.LedBy()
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
		case errors.Is(err, dragonboat.ErrAborted) && !chans.IsClosed(c.replica.Closed()):
			return fmt.Errorf("snapshot of Raft group %d: %w", c.groupID, err)
		case !errors.Is(err, dragonboat.ErrRejected), c.replica.IsRestoring(): // busy, or not ready
		case leader == 0 || space.Degraded:
			if index == c.replica.SnapshotIndex() {
				return nil
			}
		default: // Dragonboat takes no second snapshot at the same index, so advance it with an empty note.
			session := c.env.Host.NoOPSession(c.groupID)
			_, _ = c.env.Host.Propose(session, raftentry.Note{}.Encode(), c.env.Timing.Request()) // the next round repeats it
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(c.env.Timing.RTT):
		}
	}
	return nil
}

// awaitCut waits a limited time until the log is cut up to an index, and reports whether it is. The cut fails to come if Step has requested
// a snapshot with a lower cut meanwhile.
func (c *Policy) awaitCut(ctx context.Context, to uint64) bool {
	for range 5 * flowcontrol.ResendRTT {
		before, _ := c.log.StoredRange()
		if b, ok := c.replica.BodiesInLog(); ok {
			before = min(before, c.env.Host.LogStore().CutTo(b.ReplicaInfo())) // Dragonboat tells the store last
		}
		if before >= to {
			return true
		}
		if ctx.Err() != nil || !c.env.Stopper.Sleep(c.env.Timing.RTT/5) {
			break
		}
	}
	return false
}

// PacksThoroughly reports whether Compact is working on a group.
func (c *Compactor) PacksThoroughly(groupID uint64) bool {
	return c.groupID.Load() == groupID
}

// RoomToPack reports whether Compact may write packs of the given size. The blocks that they replace are freed only after the snapshot, so
// the packs must not take the space that publishes need.
func (c *Compactor) RoomToPack(bytes int64) bool {
	if c.env.Space.Measure().Headroom > bytes {
		return true
	}
	c.lackedSpace.Store(true)
	return false
}
