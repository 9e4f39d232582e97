package compaction

import (
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
)

// When a group takes a snapshot, and how much of its log stays then.

const (
	MaxLogBytes  = 8 << 30     // bytes of log that may stay for a node that catches up
	IdleLogBytes = 1 << 20     // bytes that an idle group may keep without need
	idleAfter    = time.Minute // without a command
)

// Policy decides when one group takes a snapshot, and how much of its log stays. Only the goroutine of the log calls compact.
type Policy struct {
	env     *Env
	groupID uint64
	replica *fsm.Replica
	log     Log

	snapshot time.Time // no request for a snapshot before
	idle     idleState
}

// Log is what a Policy needs from the log of its group.
type Log interface {
	// StoredRange returns the index before the first entry of the Raft log, and that of the last entry.
	StoredRange() (before, last uint64)

	// LedBy returns the leader of the group and its term, or zeros.
	LedBy() (leader, term uint64)

	// ProposeNote proposes a note, and reports whether Dragonboat has taken it.
	ProposeNote(n raftentry.Note) bool
}

// NewPolicy returns the compactor for the log of a group.
func (c *Compactor) NewPolicy(groupID uint64, r *fsm.Replica, log Log) *Policy {
	return &Policy{env: &c.env, groupID: groupID, replica: r, log: log}
}

// SnapshotDue reports whether the group has applied enough to be worth a snapshot. Anyone may call it.
func (c *Policy) SnapshotDue() bool { return c.replica.WantsSnapshot(c.env.SnapshotBytes) }

// idleState is what a compactor knows about a group that may be idle.
type idleState struct {
	commands uint64    // that were applied,
	since    time.Time // and since when they are so many
	episode  int       // diskspace.State.Episode at the last cut for a degraded member
}

// Step requests a snapshot if one is due. It returns after what time it must be called again.
func (c *Policy) Step(now time.Time) (again time.Duration) {
	if now.Before(c.snapshot) || c.replica.IsRestoring() {
		return time.Second
	}
	index, space := c.replica.AppliedIndex(), c.env.Space.State()
	b, inLog := c.replica.BodiesInLog()
	if inLog && b.TakeAborted() {
		c.snapshot = now.Add(c.env.Timing.Request())
		return time.Second
	}
	cut, due := c.usualCut(index, now)
	if r := c.replica; !inLog && space.Full && r.BytesSinceSnapshot()+r.SnapshotBytes() > IdleLogBytes && r.Bodies().Len() == 0 {
		// its snapshots have the bodies, so one fits only when the group is drained
		cut = max(index, 1) - 1
		due = true
	}
	if due && inLog && b.LogBytes() < MaxLogBytes {
		cut = min(cut, c.needed(space, now))
	}
	if inLog && index > 1 && (space.Tight || len(space.DegradedPeers) > 0) {
		if further, pays := c.cutForSpace(b, space, index, now); pays {
			cut = max(cut, further)
			due = true
		}
	}
	if !due {
		return idleAfter
	}
	if !space.CanSnapshot {
		return time.Second
	}
	option := dragonboat.SnapshotOption{CompactionIndex: cut}
	option.OverrideCompactionOverhead = option.CompactionIndex > 0
	c.snapshot = now.Add(snapshotPause)
	if space.Tight {
		c.snapshot = now.Add(c.env.Timing.RTT) // a fast log would fill a small disk meanwhile
	}
	if index == c.replica.SnapshotIndex() {
		if space.Degraded {
			return time.Second // it would not store the note
		}
		c.log.ProposeNote(raftentry.Note{}) // it means nothing, but Dragonboat takes no second snapshot at one entry
		return time.Second
	}
	c.idle.since = now
	// An error does no harm, for example because a snapshot is running. compact asks again.
	_, _ = c.env.Host.NodeHost().RequestSnapshot(c.groupID, option, time.Minute)
	return time.Second
}

const snapshotPause = 250 * time.Millisecond

// usualCut reports whether a snapshot is due while there is enough disk space, and up to which index the log can go then.
func (c *Policy) usualCut(index uint64, now time.Time) (cut uint64, due bool) {
	if !c.SnapshotDue() {
		if !c.idleWithGarbage(now) {
			return 0, false
		}
		return max(index, 1) - 1, true
	}
	cut = c.replica.CompactTo()
	if cut == 0 && index > rafthost.CompactionOverhead {
		cut = index - rafthost.CompactionOverhead
	}
	return cut, true
}

// cutForSpace is usualCut for when this node is short of disk space, or another one is degraded. The index is at least 1.
func (c *Policy) cutForSpace(b *bodystore.InLog, space *diskspace.State, index uint64, now time.Time) (cut uint64, pays bool) {
	logged, freed, saved := b.LogBytes(), b.FreedBytes(), c.replica.SnapshotBytes()
	needed := min(c.needed(space, now), index-1)

	// A degraded member cannot store the entries that would free its messages. A small snapshot does that, and Dragonboat sends one only
	// if the log is cut.
	if len(space.DegradedPeers) > 0 {
		slack := space.SegmentBytes / 16 // twice this must fit into the one segment that such a member has left
		// Transfers that broke may have left it less than that, and no further command may come to a group that is drained.
		if c.idle.episode != space.Episode || freed > 0 && b.Size() == 0 && space.Lacked(c.groupID) {
			slack = 0
		}
		if before, _ := c.log.StoredRange(); needed > before && logged+freed > 2*b.Size()+slack {
			if slack == 0 && index != c.replica.SnapshotIndex() && needed == index-1 {
				c.idle.episode = space.Episode
			}
			if slack == 0 || logged+freed > saved {
				return needed, true
			}
		}
	}
	if !space.Tight || logged+freed < space.Keep {
		return 0, false
	}
	// Entries with waiting messages stay in the log as far as possible. Cutting them would free nothing, and a follower that lags would
	// then need room for a second copy of the backlog.
	cut, frees := b.Garbage(index, needed, space.Keep)
	if needed < index-1 && logged > space.KeepForFollower {
		if beyond, more := b.Garbage(index, index-1, space.KeepForFollower); beyond > cut {
			cut = beyond
			frees = more
		}
	}
	return max(cut, 1), frees+freed >= max(space.Keep, saved)
}

// needed returns the highest index up to which the log can be cut without making a follower need a snapshot. Degraded members do not count.
func (c *Policy) needed(space *diskspace.State, now time.Time) uint64 {
	if len(space.DegradedPeers) > 0 {
		c.env.Followers.Forget(func(replicaID uint64) bool {
			_, degraded := space.DegradedPeers[c.env.Cluster.NodeOf(replicaID)]
			return degraded
		})
	}
	return c.env.Followers.Needed(c.groupID, now)
}

// idleWithGarbage reports whether the group is idle, and keeps more without need than its messages take.
func (c *Policy) idleWithGarbage(now time.Time) bool {
	if n := c.replica.AppliedCommands(); n != c.idle.commands || c.idle.since.IsZero() {
		c.idle.commands = n
		c.idle.since = now
	}
	b, ok := c.replica.BodiesInLog()
	return ok && now.Sub(c.idle.since) >= idleAfter && b.LogBytes()+b.FreedBytes() > IdleLogBytes+2*b.Size()
}
