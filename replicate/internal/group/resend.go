package group

import (
	"math"
	"slices"
	"time"
)

// # Repeats
//
// After a timeout or a change of the leader, a node does not know whether its batches in flight are lost or only slow. If they are slow, a
// repeat takes their disk space again on every member, and makes a slow cluster slower. Enough repeats fill the space that is kept for
// acks, and then nothing can be committed any more.
//
// So the node first sends a marker: an empty batch with a sequence that is never the next one. Every release refuses it as being behind a
// gap. It takes the same way as the batches before it, so those that are still in flight when the own replica sees the marker are lost.

// cheapResendBytes is up to how many bytes in flight are sent again without a marker, which would add a round trip to a failover.
const cheapResendBytes = 4 << 10

// resendLocked sends batches in flight again if that is due. It reports whether new batches may follow. It may release l.mu meanwhile.
func (l *Log) resendLocked(now time.Time) bool {
	lost := l.missing
	if lost || l.stream != 0 && l.lostOnTheWay(now) {
		l.missing = false
		l.resendAt = now
	}
	if l.resendAt.IsZero() && len(l.flight) > 0 && l.flight[0].result == nil && !l.Proxied() {
		l.resendAt = now.Add(l.env.Timing.RTT) // its attempt has ended, and it was not applied
	}
	switch {
	case l.resendAt.IsZero():
		if l.holding && len(l.flight) == 0 {
			l.holding = false
			l.attempt++ // a marker that is still on its way says nothing about the next batches
		}
		return !l.holding
	case now.Before(l.resendAt):
		return false
	case !lost && len(l.flight) > 0 && l.epoch != 0 && l.env.Space.Exhausted():
		return false // the log of a leader takes each attempt, and Dragonboat ends the process when that does not fit
	}
	l.streaming.changes = l.changes.Load()
	l.resendAt = time.Time{}
	if !lost && l.flying > cheapResendBytes {
		l.sendMarkerLocked(now)
		return false
	}
	l.attempt++
	all := slices.Clone(l.affordableLocked())
	l.holding = len(all) < len(l.flight) // new batches would be behind a gap
	l.mu.Unlock()
	defer l.mu.Lock()
	for _, b := range all {
		if !l.try(b, now) {
			return false
		}
	}
	return !l.holding
}

// sendMarkerLocked sends a marker, which stands in for the attempt of the first batch in flight. It releases l.mu meanwhile.
func (l *Log) sendMarkerLocked(now time.Time) {
	first, marker := l.flight[0], newBatch(0)
	marker.epoch = first.epoch
	marker.seq = math.MaxUint64
	l.holding = true
	l.mu.Unlock()
	defer l.mu.Lock()
	l.try(marker, now)
	first.result = marker.result
}

// affordableLocked returns the batches in flight that may be sent again now. An attempt behind a lost batch takes disk space as well as its
// repeat does, so on a bad network repeats could fill what is left for the acks. The first batch always goes, and the others follow it.
func (l *Log) affordableLocked() []*batch {
	const (
		cheap     = 256 << 10 // bytes that may always be sent again
		maxCopies = 3         // older attempts are lost
	)
	bytes := 0
	for i, b := range l.flight {
		bytes += len(b.payload)
		if i > 0 && bytes > cheap && l.env.Space.Overspent() {
			for _, later := range l.flight[i:] {
				later.result = nil // so that it is sent when it is the first
			}
			return l.flight[:i]
		}
		b.copies = min(b.copies+1, maxCopies)
		l.env.Space.Spend(len(b.payload))
	}
	return l.flight
}
