package group

import (
	"encoding/binary"
	"iter"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// With the methods in this file, a broker that closes without a quorum saves its acks for its next start.

// Unconfirmed yields the commands that Close has given up, in the order of their proposals. Some may be in the log.
func (l *Log) Unconfirmed() iter.Seq[[]byte] {
	l.mu.Lock()
	batches := l.unconfirmed
	l.mu.Unlock()
	return func(yield func([]byte) bool) {
		for _, b := range batches {
			b.awaitBodies()
			for rest := b.payload[raftentry.HeaderBytes:]; len(rest) > 0; {
				end := raftentry.LengthBytes + int(binary.LittleEndian.Uint32(rest))
				if !yield(rest[raftentry.LengthBytes:end]) {
					return
				}
				rest = rest[end:]
			}
		}
	}
}

// Keep replaces the data that the node keeps for its next broker, durably. nil deletes it.
func (l *Log) Keep(data []byte) error { return datadir.WriteSettlements(l.env.Dir, data) }

// Kept returns the data of the last Keep, or nil.
func (l *Log) Kept() ([]byte, error) { return datadir.ReadSettlements(l.env.Dir) }

// Hurry makes the Close of each log of the node give up as soon as its group is known to have no quorum, and after the time of an election
// in any case, since it takes seconds to notice that the other nodes are silent. It also ends AwaitOthers.
func (l *Log) Hurry() {
	now := time.Now()
	l.groups.hurried.CompareAndSwap(nil, &now)
}

// mustHurry reports whether Hurry applies to this log. Only run calls it.
func (l *Log) mustHurry(now time.Time) bool {
	since := l.groups.hurried.Load()
	if since == nil {
		return false
	}
	voters, up := l.env.Cluster.VotersIn(l.groupID), 0
	for node := range voters {
		if l.env.Cluster.MayBeUp(node) {
			up++
		}
	}
	return 2*up <= len(voters) || !l.hasLeader || now.Sub(*since) >= l.env.Timing.Election()
}
