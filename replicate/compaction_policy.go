package replicate

import (
	"time"

	"github.com/lni/dragonboat/v4"
)

// When a group takes a snapshot, and how much of its log stays then.

const (
	mostLog   = 8 << 30     // bytes of log that may stay for a node that catches up
	idleLog   = 1 << 20     // bytes that an idle group may keep without need
	idleAfter = time.Minute // without a command
)

// compactor decides when one group takes a snapshot, and how much of its log stays. Only the goroutine of the log calls compact.
type compactor struct {
	env     *compactionEnv
	groupID uint64
	replica *replica
	log     compactedLog

	snapshot time.Time // no request for a snapshot before
	resting  resting
}

// compactedLog is what a compactor needs from the log of its group.
type compactedLog interface {
	// storedRange returns the index before the first entry of the Raft log, and that of the last entry.
	storedRange() (before, last uint64)

	// ledBy returns the leader of the group and its term, or zeros.
	ledBy() (leader, term uint64)

	// say proposes a note, and reports whether Dragonboat has taken it.
	say(n note) bool
}

// newCompactor returns the compactor for the log of a group.
func (c *compaction) newCompactor(groupID uint64, r *replica, log compactedLog) *compactor {
	return &compactor{env: &c.env, groupID: groupID, replica: r, log: log}
}

// snapshotDue reports whether the group has applied enough to be worth a snapshot. Anyone may call it.
func (c *compactor) snapshotDue() bool { return c.replica.wantsSnapshot(c.env.SnapshotBytes) }

// resting is what a compactor knows about a group that may be idle.
type resting struct {
	commands uint64    // that were applied,
	since    time.Time // and since when they are so many
	episode  int       // spaceState.episode at the last cut for a degraded member
}

// compact requests a snapshot if one is due. It returns after what time it must be called again.
func (c *compactor) compact(now time.Time) (again time.Duration) {
	if now.Before(c.snapshot) || c.replica.isRestoring() {
		return time.Second
	}
	index, space := c.replica.appliedIndex(), c.env.Space.now()
	b, inLog := c.replica.logBodies()
	if inLog && b.takeAborted() {
		c.snapshot = now.Add(c.env.Timing.timeout())
		return time.Second
	}
	cut, due := c.usualCut(index, now)
	if r := c.replica; !inLog && space.Full && r.bytesSinceSnapshot()+r.snapshotBytes() > idleLog && r.bodies().len() == 0 {
		// its snapshots have the bodies, so one fits only when the group is drained
		cut = max(index, 1) - 1
		due = true
	}
	if due && inLog && b.logBytes() < mostLog {
		cut = min(cut, c.needed(space, now))
	}
	if inLog && index > 1 && (space.tight || len(space.degraded) > 0) {
		if further, pays := c.cutForSpace(b, space, index, now); pays {
			cut = max(cut, further)
			due = true
		}
	}
	if !due {
		return idleAfter
	}
	if !space.snapshots {
		return time.Second
	}
	option := dragonboat.SnapshotOption{CompactionIndex: cut}
	option.OverrideCompactionOverhead = option.CompactionIndex > 0
	c.snapshot = now.Add(snapshotPause)
	if space.tight {
		c.snapshot = now.Add(c.env.Timing.RTT) // a fast log would fill a small disk meanwhile
	}
	if index == c.replica.snapshotIndex() {
		if space.Degraded {
			return time.Second // it would not store the note
		}
		c.log.say(note{}) // it means nothing, but the library takes no second snapshot at one entry
		return time.Second
	}
	c.resting.since = now
	// An error does no harm, for example because a snapshot is running. compact asks again.
	_, _ = c.env.Host.nodeHost().RequestSnapshot(c.groupID, option, time.Minute)
	return time.Second
}

const snapshotPause = 250 * time.Millisecond

// usualCut reports whether a snapshot is due while there is enough disk space, and up to which index the log can go then.
func (c *compactor) usualCut(index uint64, now time.Time) (cut uint64, due bool) {
	if !c.snapshotDue() {
		if !c.restsWithGarbage(now) {
			return 0, false
		}
		return max(index, 1) - 1, true
	}
	cut = c.replica.compactTo()
	if cut == 0 && index > compactOverhead {
		cut = index - compactOverhead
	}
	return cut, true
}

// cutForSpace is usualCut for when this node is short of disk space, or another one is degraded. The index is at least 1.
func (c *compactor) cutForSpace(b *logBodies, space *spaceState, index uint64, now time.Time) (cut uint64, pays bool) {
	logged, freed, saved := b.logBytes(), b.freedBytes(), c.replica.snapshotBytes()
	needed := min(c.needed(space, now), index-1)

	// A degraded member cannot store the entries that would free its messages. A small snapshot does that, and the library sends one only
	// if the log is cut.
	if len(space.degraded) > 0 {
		slack := space.segment / 16 // twice this must fit into the one segment that such a member has left
		// Transfers that broke may have left it less than that, and no further command may come to a group that is drained.
		if c.resting.episode != space.episode || freed > 0 && b.size() == 0 && space.lacked(c.groupID) {
			slack = 0
		}
		if before, _ := c.log.storedRange(); needed > before && logged+freed > 2*b.size()+slack {
			if slack == 0 && index != c.replica.snapshotIndex() && needed == index-1 {
				c.resting.episode = space.episode
			}
			if slack == 0 || logged+freed > saved {
				return needed, true
			}
		}
	}
	if !space.tight || logged+freed < space.keep {
		return 0, false
	}
	// Entries with waiting messages stay in the log as far as possible. Cutting them would free nothing, and a follower that lags would
	// then need room for a second copy of the backlog.
	cut, frees := b.garbage(index, needed, space.keep)
	if needed < index-1 && logged > space.keepForFollower {
		if beyond, more := b.garbage(index, index-1, space.keepForFollower); beyond > cut {
			cut = beyond
			frees = more
		}
	}
	return max(cut, 1), frees+freed >= max(space.keep, saved)
}

// needed returns the highest index up to which the log can be cut without making a follower need a snapshot. Degraded members do not count.
func (c *compactor) needed(space *spaceState, now time.Time) uint64 {
	if len(space.degraded) > 0 {
		c.env.Followers.forget(func(replicaID uint64) bool {
			_, degraded := space.degraded[c.env.Cluster.nodeOf(replicaID)]
			return degraded
		})
	}
	return c.env.Followers.needed(c.groupID, now)
}

// restsWithGarbage reports whether the group is idle, and keeps more without need than its messages take.
func (c *compactor) restsWithGarbage(now time.Time) bool {
	if n := c.replica.appliedCommands(); n != c.resting.commands || c.resting.since.IsZero() {
		c.resting.commands = n
		c.resting.since = now
	}
	b, ok := c.replica.logBodies()
	return ok && now.Sub(c.resting.since) >= idleAfter && b.logBytes()+b.freedBytes() > idleLog+2*b.size()
}
