package replicate

import (
	"fmt"

	"github.com/boursemq/bourse"
)

// What the rest of the node may know about a log. All these methods may be called at any time.

// id returns the number of the group.
func (l *shardLog) id() uint64 { return l.groupID }

// getReplica returns the Raft state machine of the log.
func (l *shardLog) getReplica() *replica { return l.replica }

// stateMachine returns the machine with which the log was opened.
func (l *shardLog) stateMachine() bourse.Machine { return l.replica.stateMachine() }

// appliedIndex returns the last Raft entry that the replica has applied.
func (l *shardLog) appliedIndex() uint64 { return l.replica.appliedIndex() }

// isRestoring reports whether the replica is restoring a snapshot.
func (l *shardLog) isRestoring() bool { return l.replica.isRestoring() }

// leaderChanges returns a number that grows with each change of the leader.
func (l *shardLog) leaderChanges() uint64 { return l.changes.Load() }

// isClosing reports whether Close has been called.
func (l *shardLog) isClosing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closing
}

// started reports whether the log has a replica that Dragonboat has started.
func (l *shardLog) started() bool { return l.reader.Load() != nil }

// ledBy returns the leader of the group and its term, or zeros.
func (l *shardLog) ledBy() (leader, term uint64) {
	leader, term, known, err := l.env.Host.leaderOf(l.groupID)
	if err != nil || !known {
		return 0, 0
	}
	return leader, term
}

// storedRange returns the index before the first entry of the Raft log, and that of the last entry. Without a replica both are 0.
func (l *shardLog) storedRange() (before, last uint64) {
	r := l.reader.Load()
	if r == nil {
		return 0, 0
	}
	first, last := (*r).GetRange()
	return first - 1, last
}

// lag returns how many entries the replica has stored and not applied.
func (l *shardLog) lag() uint64 {
	before, last := l.storedRange()
	return last - min(last, max(before, l.appliedIndex()))
}

// lastEntry returns the term and the index of the last stored entry, or zeros if they are not known.
func (l *shardLog) lastEntry() (term, index uint64) {
	r := l.reader.Load()
	if r == nil {
		return 0, 0
	}
	_, index = (*r).GetRange()
	term, err := (*r).Term(index)
	if err != nil {
		return 0, 0
	}
	return term, index
}

// bodyBytes returns how much of the Raft log holds messages. It is 0 if the bodies are in memory.
func (l *shardLog) bodyBytes() int64 {
	if b, ok := l.replica.logBodies(); ok {
		return b.size()
	}
	return 0
}

// usage returns the disk space that the group takes, or is about to take.
func (l *shardLog) usage() (u usage) {
	l.mu.Lock()
	u.pending = int64(l.unsent + l.flying)
	for _, b := range l.flight {
		u.pending += int64(b.copies * len(b.payload))
	}
	l.mu.Unlock()
	u.snapshots = l.replica.snapshotBytes()
	if b, ok := l.replica.logBodies(); ok {
		u.logged = b.logBytes() + b.freedBytes()
	} else {
		u.snapshots += l.replica.bytesSinceSnapshot() // the snapshot contains the bodies
	}
	return u
}

// String describes the log, for the diagnosis of a hang.
func (l *shardLog) String() string {
	leader, term, _, _ := l.env.Host.leaderOf(l.groupID)
	before, last := l.storedRange()
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("group %d: leader %d in term %d, log (%d, %d], applied %d, snapshot %d, stream begun %v, "+
		"%d batches waiting, %d in flight, load %.1f", l.groupID, leader, term, before, last, l.appliedIndex(),
		l.replica.snapshotIndex(), l.begun, len(l.waiting), len(l.flight), l.gauge.load)
}
