package replicate

import (
	"cmp"
	"time"

	"github.com/lni/dragonboat/v4"
)

// When a shard takes a snapshot, and how much of its log stays then.

const (
	mostLog    = 8 << 30     // bytes of log that may stay for a node that catches up
	idleLog    = 1 << 20     // bytes that an idle shard may keep without need
	idleAfter  = time.Minute // without a command
	entryBytes = 256         // what an entry counts at least, since each takes memory
)

// resting is what run knows about a shard that may be idle.
type resting struct {
	commands uint64    // that were applied,
	since    time.Time // and since when they are so many
}

// wantsSnapshot reports whether a snapshot is worth its cost: so much was applied since the last one, or is freed by the next.
func (r *replica) wantsSnapshot(least int64) bool {
	b, ok := r.bodies.(*logBodies)
	if !ok {
		return r.bytes.Load() >= least
	}
	return r.received.Load() || r.bytes.Load()+b.freed.Load() >= max(least, 8*r.saved.Load())
}

// compact requests a snapshot if one is due. It returns after what time it must be called again.
func (l *shardLog) compact(now time.Time) (again time.Duration) {
	option := dragonboat.SnapshotOption{}
	index := l.replica.index.Load()
	switch {
	case now.Before(l.snapshot) || l.replica.restoring.Load():
		return time.Second
	case l.replica.wantsSnapshot(l.node.cfg.SnapshotBytes):
		if option.CompactionIndex = l.replica.compactTo(); option.CompactionIndex == 0 && index > compactOverhead {
			option.CompactionIndex = index - compactOverhead
		}
	case l.restsWithGarbage(now):
		option.CompactionIndex = max(index, 1) - 1
	default:
		return cmp.Or(l.node.idleAfter, time.Hour)
	}
	if b, ok := l.replica.bodies.(*logBodies); ok && b.store.LogBytes(b.id) < mostLog {
		option.CompactionIndex = min(option.CompactionIndex, l.node.transport.catchUps.needed(l.shard, now))
	}
	option.OverrideCompactionOverhead = option.CompactionIndex > 0
	l.snapshot = now.Add(snapshotPause)
	if index == l.replica.snapped.Load() {
		l.say(note{}) // it means nothing, but the library takes no second snapshot at one entry
		return time.Second
	}
	l.resting.since = now
	// An error does no harm, for example because a snapshot is running. compact asks again.
	_, _ = l.node.host.RequestSnapshot(l.shard, option, time.Minute)
	return time.Second
}

const snapshotPause = 250 * time.Millisecond

// restsWithGarbage reports whether the shard is idle, and keeps more without need than its messages take.
func (l *shardLog) restsWithGarbage(now time.Time) bool {
	if n := l.replica.commands.Load(); n != l.resting.commands || l.resting.since.IsZero() {
		l.resting = resting{n, now}
	}
	b, ok := l.replica.bodies.(*logBodies)
	return ok && now.Sub(l.resting.since) >= l.node.idleAfter && b.store.LogBytes(b.id)+b.freed.Load() > idleLog+2*b.size()
}
