package admit

import "container/list"

// Deferred is a publish to a full queue that waits before it is proposed, because too many publishes already wait at full queues.
type Deferred struct {
	Bytes    int64
	element  *list.Element // in Gate.deferred; nil: admitted or removed
	Admitted chan bool     // capacity 1; true means that it holds a reservation until EndReservation
}

// ToFullQueue records that a publish of n bytes is no longer in flight, but waits at a full queue.
func (g *Gate) ToFullQueue(n int64) {
	g.atFullQueues.Add(int64(LoadOf(n)))
	g.Release(n)
}

// FromFullQueue ends the wait that ToFullQueue began.
func (g *Gate) FromFullQueue(n int64) {
	g.atFullQueues.Add(-int64(LoadOf(n)))
	g.admitWaiters()
	g.AdmitDeferred()
}

// TooManyBlocked reports whether the publishes that wait at full queues, together with those that hold a reservation, have reached the
// limit.
func (g *Gate) TooManyBlocked() bool {
	waiting := Load(g.atFullQueues.Load() + g.reserved.Load())
	return waiting.Count() >= g.maxCount || waiting.bytes() >= g.maxBytes
}

// AddDeferred appends o to the deferred publishes. AdmitDeferred must follow, because there may be room again.
func (g *Gate) AddDeferred(d *Deferred) {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	d.element = g.deferred.PushBack(d)
}

// RemoveDeferred removes o, and returns false if it was already admitted.
func (g *Gate) RemoveDeferred(d *Deferred) bool {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	if d.element == nil {
		return false
	}
	g.deferred.Remove(d.element)
	d.element = nil
	return true
}

// AdmitDeferred gives reservations to deferred publishes in order, until TooManyBlocked is true.
func (g *Gate) AdmitDeferred() {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	for e := g.deferred.Front(); e != nil && !g.TooManyBlocked(); e = g.deferred.Front() {
		d, _ := g.deferred.Remove(e).(*Deferred) // it holds nothing else
		d.element = nil
		g.reserved.Add(int64(LoadOf(d.Bytes)))
		d.Admitted <- true
	}
}

// EndReservation ends the reservation of a publish of n bytes. The publish now waits at its full queue, or will not have to.
func (g *Gate) EndReservation(n int64) {
	g.reserved.Add(-int64(LoadOf(n)))
	g.AdmitDeferred()
}

// Blocked returns the Load that waits at full queues or holds a reservation, and the number of deferred publishes. Tests check that both
// return to 0.
func (g *Gate) Blocked() (blocked int64, deferred int) {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	return g.atFullQueues.Load() + g.reserved.Load(), g.deferred.Len()
}
