package fsm

import (
	sm "github.com/lni/dragonboat/v4/statemachine"
)

// replay is the part of its log that a restarted Raft replica passes to a machine which has applied it already.
type replay struct {
	snapshot bool   // the snapshot with which the replica starts
	until    uint64 // the entries up to this index, or 0 if none are left
}

// Resume prepares r for another Raft replica that continues the same log, after Dragonboat has closed the last one. The machine keeps its
// state, and gets only what it has not applied yet. snapshot is the index of the snapshot with which the new replica starts, or 0.
func (r *Replica) Resume(snapshot uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reopen()
	// AppliedIndex follows the new replica, since the log store takes a read below it for that of a follower.
	applied := max(r.index.Swap(0), r.replay.until)
	r.replay = replay{snapshot: snapshot != 0 && snapshot <= applied}
	if snapshot < applied {
		r.replay.until = applied
	}
}

// reopen makes Closed return a channel that is not closed.
func (r *Replica) reopen() {
	closed := make(chan struct{})
	r.closed.Store(&closed)
}

// skip returns the entries that the machine has not applied.
func (p *replay) skip(entries []sm.Entry) []sm.Entry {
	for p.until != 0 && len(entries) > 0 {
		index := entries[0].Index
		if index <= p.until {
			entries = entries[1:]
		}
		if index >= p.until {
			p.until = 0
		}
	}
	return entries
}
