package admit

import "container/list"

// Outsider is a publish that waits before anything is proposed, see shard.approach.
type Outsider struct {
	Bytes int64
	place *list.Element // in inFlight.outside; nil: it may continue
	GoOn  chan bool     // capacity 1; true: it counts in coming
}

// ToFullQueue moves n bytes from inside to the publishes that wait at full queues. fromFullQueue removes them from
// there.
func (g *Gate) ToFullQueue(n int64) {
	g.atFullQueues.Add(int64(LoadOf(n)))
	g.Release(n)
}

func (g *Gate) FromFullQueue(n int64) {
	g.atFullQueues.Add(-int64(LoadOf(n)))
	g.look()
	g.LetNear()
}

// Crowded reports whether the publishes that wait at full queues, or are on their way there, have reached the limit.
func (g *Gate) Crowded() bool {
	waiting := Load(g.atFullQueues.Load() + g.coming.Load())
	return waiting.Count() >= g.maxCount || waiting.bytes() >= g.maxBytes
}

// StayOutside appends o to the outsiders. letNear must follow, because there may be room again.
func (g *Gate) StayOutside(o *Outsider) {
	g.outsideMu.Lock()
	defer g.outsideMu.Unlock()
	o.place = g.outside.PushBack(o)
}

// LeaveOutside removes o, and returns false if it was already admitted.
func (g *Gate) LeaveOutside(o *Outsider) bool {
	g.outsideMu.Lock()
	defer g.outsideMu.Unlock()
	if o.place == nil {
		return false
	}
	g.outside.Remove(o.place)
	o.place = nil
	return true
}

// LetNear admits outsiders in order, as long as it is not crowded.
func (g *Gate) LetNear() {
	g.outsideMu.Lock()
	defer g.outsideMu.Unlock()
	for e := g.outside.Front(); e != nil && !g.Crowded(); e = g.outside.Front() {
		o, _ := g.outside.Remove(e).(*Outsider) // it holds nothing else
		o.place = nil
		g.coming.Add(int64(LoadOf(o.Bytes)))
		o.GoOn <- true
	}
}

// Came removes n bytes from coming: the publish has reached a full queue, or will not have to wait at one.
func (g *Gate) Came(n int64) {
	g.coming.Add(-int64(LoadOf(n)))
	g.LetNear()
}

// Crowd returns the load that is at full queues or on its way there, and the number of outsiders. Tests check that both return to 0.
func (g *Gate) Crowd() (near int64, outside int) {
	g.outsideMu.Lock()
	defer g.outsideMu.Unlock()
	return g.atFullQueues.Load() + g.coming.Load(), g.outside.Len()
}
