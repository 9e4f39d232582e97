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

const (
	MaxLogBytes  = 8 << 30     // the most log that a group keeps for a follower that catches up
	IdleLogBytes = 1 << 20     // the garbage that an idle group may keep
	idleAfter    = time.Minute // a group is idle after this time without a command
)

// Policy decides when one group takes a snapshot, and how much of its log stays. Only the goroutine of the log calls Step.
type Policy struct {
	env     *Env
	groupID uint64
	replica *fsm.Replica
	log     Log

	nextRequestAt time.Time // the earliest time for the next snapshot request
	idle          idleState
}

// Log is what a Policy needs from the log of its group.
type Log interface {
	// StoredRange returns the index before the first entry of the Raft log, and that of the last entry.
	StoredRange() (before, last uint64)

	// LedBy returns the leader of the group and its term, or zeros.
	LedBy() (leader, term uint64)

	// ProposeNote proposes a note, and reports whether Dragonboat has taken it.
	ProposeNote(n raftentry.Note) bool

	// Poke makes the log call Step soon.
	Poke()
}

// NewPolicy returns the policy for the log of a group.
func (c *Compactor) NewPolicy(groupID uint64, r *fsm.Replica, log Log) *Policy {
	return &Policy{env: &c.env, groupID: groupID, replica: r, log: log}
}

// SnapshotDue reports whether the group has applied enough to be worth a snapshot. Anyone may call it.
func (c *Policy) SnapshotDue() bool { return c.replica.WantsSnapshot(c.env.SnapshotBytes) }

// idleState is what a policy knows about a group that may be idle.
type idleState struct {
	commands uint64    // the number of applied commands at the last step
	since    time.Time // when that number last changed
	episode  int       // diskspace.State.Episode at the last cut for a degraded member
}

// Step requests a snapshot if one is due. It returns after what time it must be called again.
func (c *Policy) Step(now time.Time) (again time.Duration) {
	if now.Before(c.nextRequestAt) || c.replica.IsRestoring() {
		return time.Second
	}
	index, space := c.replica.AppliedIndex(), c.env.Space.State()
	b, inLog := c.replica.BodiesInLog()
	if inLog && b.TakeAborted() {
		c.nextRequestAt = now.Add(c.env.Timing.Request())
		return time.Second
	}
	cut, due := c.usualCut(index, now)
	if r := c.replica; !inLog && space.Full && r.BytesSinceSnapshot()+r.SnapshotBytes() > IdleLogBytes && r.Bodies().Len() == 0 {
		// The snapshots contain the bodies, so on a full disk one fits only when the group is drained.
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
	c.nextRequestAt = now.Add(snapshotPause)
	if space.Tight {
		c.nextRequestAt = now.Add(c.env.Timing.RTT) // a fast log would fill a small disk meanwhile
	}
	if index == c.replica.SnapshotIndex() {
		if space.Degraded {
			return time.Second // it would not store the note
		}
		// Dragonboat takes no second snapshot at the same index. An empty note advances the index, and has no other effect.
		c.log.ProposeNote(raftentry.Note{})
		return time.Second
	}
	if c.env.Shortages.Check() != nil { // Dragonboat could not give the snapshot up
		return time.Second
	}
	c.idle.since = now
	// An error does no harm, for example because a snapshot is running. A later step asks again.
	_ = c.env.Host.RequestSnapshot(c.groupID, option)
	return time.Second
}

const snapshotPause = 250 * time.Millisecond

// usualCut reports whether a snapshot is due if disk space is no concern, and returns the index up to which the log can then be cut.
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

// cutForSpace is like usualCut, for when this node is short of disk space or another node is degraded. pays reports whether the snapshot
// frees enough to be worth it. If so, cut is at least 1.
func (c *Policy) cutForSpace(b *bodystore.InLog, space *diskspace.State, index uint64, now time.Time) (cut uint64, pays bool) {
	logged, freed, saved := b.LogBytes(), b.FreedBytes(), c.replica.SnapshotBytes()
	needed := min(c.needed(space, now), index-1)

	// A degraded member cannot store the entries that would free its messages. A small snapshot does that, and Dragonboat sends one only
	// if the log is cut.
	if len(space.DegradedPeers) > 0 {
		slack := space.SegmentBytes / 16 // twice this must fit into the one segment that such a member has left
		// Broken transfers may have left the member with less space than that, and a drained group may get no further command. So there is
		// no slack for a newly degraded member, or for one that lacked space for the snapshot of a drained group.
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

// idleWithGarbage reports whether the group is idle, and its log is larger than IdleLogBytes + 2 × the size of its messages.
func (c *Policy) idleWithGarbage(now time.Time) bool {
	if n := c.replica.AppliedCommands(); n != c.idle.commands || c.idle.since.IsZero() {
		c.idle.commands = n
		c.idle.since = now
	}
	b, ok := c.replica.BodiesInLog()
	return ok && now.Sub(c.idle.since) >= idleAfter && b.LogBytes()+b.FreedBytes() > IdleLogBytes+2*b.Size()
}
