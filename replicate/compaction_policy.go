package replicate

import (
	"maps"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
)

// When a group takes a snapshot, and how much of its log stays then.

const (
	mostLog    = 8 << 30     // bytes of log that may stay for a node that catches up
	idleLog    = 1 << 20     // bytes that an idle group may keep without need
	idleAfter  = time.Minute // without a command
	entryBytes = 256         // what an entry counts at least, since each takes memory
)

// resting is what run knows about a group that may be idle.
type resting struct {
	commands uint64    // that were applied,
	since    time.Time // and since when they are so many
	episode  int       // spaceState.episode at the last cut for a degraded member
}

// wantsSnapshot reports whether a snapshot is worth its cost: so much was applied since the last one, or is freed by the next.
func (r *replica) wantsSnapshot(least int64) bool {
	b, ok := r.bodies().(*logBodies)
	if !ok {
		return r.bytes.Load() >= least
	}
	return r.received.Load() || r.bytes.Load()+b.freed.Load() >= max(least, 8*r.saved.Load())
}

// compact requests a snapshot if one is due. It returns after what time it must be called again.
func (l *shardLog) compact(now time.Time) (again time.Duration) {
	if now.Before(l.snapshot) || l.replica.restoring.Load() {
		return time.Second
	}
	index, space := l.replica.index.Load(), l.node.space.now()
	b, inLog := l.replica.bodies().(*logBodies)
	if inLog && b.aborted.Swap(false) {
		l.snapshot = now.Add(l.node.timeout())
		return time.Second
	}
	cut, due := l.usualCut(index, now)
	if r := l.replica; !inLog && space.Full && r.bytes.Load()+r.saved.Load() > idleLog && r.bodies().len() == 0 {
		// its snapshots have the bodies, so one fits only when the group is drained
		cut = max(index, 1) - 1
		due = true
	}
	if due && inLog && b.store.LogBytes(b.id) < mostLog {
		cut = min(cut, l.needed(space, now))
	}
	if inLog && index > 1 && (space.tight || len(space.degraded) > 0) {
		if further, pays := l.cutForSpace(b, space, index, now); pays {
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
	l.snapshot = now.Add(snapshotPause)
	if space.tight {
		l.snapshot = now.Add(l.node.cfg.RTT) // a fast log would fill a small disk meanwhile
	}
	if index == l.replica.snapped.Load() {
		if space.Degraded {
			return time.Second // it would not store the note
		}
		l.say(note{}) // it means nothing, but the library takes no second snapshot at one entry
		return time.Second
	}
	l.resting.since = now
	// An error does no harm, for example because a snapshot is running. compact asks again.
	_, _ = l.node.host.RequestSnapshot(l.shard, option, time.Minute)
	return time.Second
}

const snapshotPause = 250 * time.Millisecond

// usualCut reports whether a snapshot is due while there is enough disk space, and up to which index the log can go then.
func (l *shardLog) usualCut(index uint64, now time.Time) (cut uint64, due bool) {
	if !l.replica.wantsSnapshot(l.node.cfg.SnapshotBytes) {
		if !l.restsWithGarbage(now) {
			return 0, false
		}
		return max(index, 1) - 1, true
	}
	cut = l.replica.compactTo()
	if cut == 0 && index > compactOverhead {
		cut = index - compactOverhead
	}
	return cut, true
}

// cutForSpace is usualCut for when this node is short of disk space, or another one is degraded. The index is at least 1.
func (l *shardLog) cutForSpace(b *logBodies, space *spaceState, index uint64, now time.Time) (cut uint64, pays bool) {
	logged, freed, saved := b.store.LogBytes(b.id), b.freed.Load(), l.replica.saved.Load()
	needed := min(l.needed(space, now), index-1)

	// A degraded member cannot store the entries that would free its messages. A small snapshot does that, and the library sends one only
	// if the log is cut.
	if len(space.degraded) > 0 {
		slack := l.node.space.segment / 16 // twice this must fit into the one segment that such a member has left
		// Transfers that broke may have left it less than that, and no further command may come to a group that is drained.
		if l.resting.episode != space.episode || freed > 0 && b.size() == 0 && space.lacked(l.shard) {
			slack = 0
		}
		if before, _ := l.node.stored(l.shard); needed > before && logged+freed > 2*b.size()+slack {
			if slack == 0 && index != l.replica.snapped.Load() && needed == index-1 {
				l.resting.episode = space.episode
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
func (l *shardLog) needed(space *spaceState, now time.Time) uint64 {
	c := &l.node.transport.catchUps
	if len(space.degraded) > 0 {
		c.mu.Lock()
		maps.DeleteFunc(c.needs, func(id raftio.NodeInfo, _ need) bool {
			_, degraded := space.degraded[l.node.nodeOf(id.ReplicaID)]
			return degraded
		})
		c.mu.Unlock()
	}
	return c.needed(l.shard, now)
}

// restsWithGarbage reports whether the group is idle, and keeps more without need than its messages take.
func (l *shardLog) restsWithGarbage(now time.Time) bool {
	if n := l.replica.commands.Load(); n != l.resting.commands || l.resting.since.IsZero() {
		l.resting.commands = n
		l.resting.since = now
	}
	b, ok := l.replica.bodies().(*logBodies)
	return ok && now.Sub(l.resting.since) >= idleAfter && b.store.LogBytes(b.id)+b.freed.Load() > idleLog+2*b.size()
}
