package group

import (
	"fmt"

	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/fsm"
)

// This file has the methods by which other parts of the node observe a log. They may be called at any time.

// ID returns the number of the group.
func (l *Log) ID() uint64 { return l.groupID }

// Replica returns the Raft state machine of the log.
func (l *Log) Replica() *fsm.Replica { return l.replica }

// Machine returns the machine with which the log was opened.
func (l *Log) Machine() direct.Replica { return l.replica.Machine() }

// AppliedIndex returns the last Raft entry that the replica has applied.
func (l *Log) AppliedIndex() uint64 { return l.replica.AppliedIndex() }

// IsRestoring reports whether the replica is restoring a snapshot.
func (l *Log) IsRestoring() bool { return l.replica.IsRestoring() }

// LeaderChanges returns a number that grows with each change of the leader.
func (l *Log) LeaderChanges() uint64 { return l.leaderChanges.Load() }

// IsClosing reports whether Flush or Close has been called.
func (l *Log) IsClosing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closing
}

// started reports whether the log has a replica that Dragonboat has started.
func (l *Log) started() bool { return l.reader.Load() != nil }

// LedBy returns the leader of the group and its term, or zeros.
func (l *Log) LedBy() (leader, term uint64) {
	leader, term, known, err := l.env.Host.LeaderOf(l.groupID)
	if err != nil || !known {
		return 0, 0
	}
	return leader, term
}

// StoredRange returns the index before the first entry of the Raft log, and that of the last entry. Without a replica both are 0.
func (l *Log) StoredRange() (before, last uint64) {
	r := l.reader.Load()
	if r == nil {
		return 0, 0
	}
	first, last := (*r).GetRange()
	return first - 1, last
}

// Lag returns how many entries the replica has stored and not applied.
func (l *Log) Lag() uint64 {
	before, last := l.StoredRange()
	return last - min(last, max(before, l.AppliedIndex()))
}

// LastEntry returns the term and the index of the last stored entry, or zeros if they are not known.
func (l *Log) LastEntry() (term, index uint64) {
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

// BodyBytes returns how much of the Raft log holds messages. It is 0 if the bodies are in memory.
func (l *Log) BodyBytes() int64 {
	if b, ok := l.replica.BodiesInLog(); ok {
		return b.Size()
	}
	return 0
}

// Usage returns the disk space that the group takes, or is about to take.
func (l *Log) Usage() (u diskspace.Usage) {
	l.mu.Lock()
	u.Pending = int64(l.unsentBytes + l.inFlightBytes)
	for _, b := range l.inFlight {
		u.Pending += int64(b.copies * len(b.payload))
	}
	l.mu.Unlock()
	u.Snapshots = l.replica.SnapshotBytes()
	if b, ok := l.replica.BodiesInLog(); ok {
		u.Logged = b.LogBytes() + b.FreedBytes()
	} else {
		u.Snapshots += l.replica.BytesSinceSnapshot() // the snapshot contains the bodies
	}
	return u
}

// String describes the log, for the diagnosis of a hang.
func (l *Log) String() string {
	leader, term, _, _ := l.env.Host.LeaderOf(l.groupID)
	before, last := l.StoredRange()
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("group %d: leader %d in term %d, log (%d, %d], applied %d, snapshot %d, stream begun %v, "+
		"%d batches waiting, %d in flight, load %.1f", l.groupID, leader, term, before, last, l.AppliedIndex(),
		l.replica.SnapshotIndex(), l.begun, len(l.waiting), len(l.inFlight), l.gauge.load)
}
