package admit

import "container/list"

// Deferred is a publish to a full queue that waits before it is proposed, because too many publishes already wait at full queues.
type Deferred struct {
	Bytes    int64
	place    *list.Element // in Gate.deferred; nil: admitted or removed
	Admitted chan bool     // capacity 1; true: it counts as approaching until EndReservation is called
}

// ToFullQueue moves a publish of n bytes from the in-flight limit to those that wait at full queues.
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

// Crowded reports whether the publishes that wait at full queues, or are on their way there, have reached the limit.
func (g *Gate) Crowded() bool {
	waiting := Load(g.atFullQueues.Load() + g.approaching.Load())
	return waiting.Count() >= g.maxCount || waiting.bytes() >= g.maxBytes
}

// AddDeferred appends o to the deferred publishes. AdmitDeferred must follow, because there may be room again.
func (g *Gate) AddDeferred(o *Deferred) {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	o.place = g.deferred.PushBack(o)
}

// RemoveDeferred removes o, and returns false if it was already admitted.
func (g *Gate) RemoveDeferred(o *Deferred) bool {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	if o.place == nil {
		return false
	}
	g.deferred.Remove(o.place)
	o.place = nil
	return true
}

// AdmitDeferred admits deferred publishes in order, until the gate is Crowded.
func (g *Gate) AdmitDeferred() {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	for e := g.deferred.Front(); e != nil && !g.Crowded(); e = g.deferred.Front() {
		o, _ := g.deferred.Remove(e).(*Deferred) // it holds nothing else
		o.place = nil
		g.approaching.Add(int64(LoadOf(o.Bytes)))
		o.Admitted <- true
	}
}

// EndReservation says that an admitted Deferred of n bytes has reached its full queue, or will not have to wait at one.
func (g *Gate) EndReservation(n int64) {
	g.approaching.Add(-int64(LoadOf(n)))
	g.AdmitDeferred()
}

// Crowd returns the load that is at full queues or on its way there, and the number of deferred publishes. Tests check that both return to
// 0.
func (g *Gate) Crowd() (near int64, deferred int) {
	g.deferredMu.Lock()
	defer g.deferredMu.Unlock()
	return g.atFullQueues.Load() + g.approaching.Load(), g.deferred.Len()
}
