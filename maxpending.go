package bourse

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
)

// inFlight limits the unconfirmed publishes, in messages and in bytes, and keeps the broker to its memory limit. A
// publish that does not fit waits in line, and later ones queue up behind it. Operations that free memory never block
// on the memory limit, so they are admitted ahead of the publishes that might.
//
// A publish that is in the log and finds its queue full leaves the in-flight limit, and waits at that queue
// (backpressure.go). What stays inside needs no consumer to finish, so a queue without consumers does not block
// publishes to other queues.
//
// A publish that need not wait takes no lock. No waiter is forgotten while there is room: a waiter first counts in
// waits and then looks for room, while release first makes room and then looks at waits, so one of them sees the other.
type inFlight struct {
	maxCount     int64 // fixed, as maxBytes is
	maxBytes     int64
	memory       memoryLimit
	waits        atomic.Int64 // publishes in line, plus one if the limit is closed
	atFullQueues atomic.Int64 // a load: publishes that wait at full queues
	coming       atomic.Int64 // a load: publishes that were admitted to a full queue and have not reached it yet

	// in minus out is what is inside; both only grow. Publishers change one and the log changes the other, all the time
	// and on different processors, so each has its own cache line.
	_    [64]byte
	in   atomic.Int64 // loads, as out is
	seen atomic.Int64 // an earlier value of out, which is often enough to know that there is room
	_    [64]byte
	out  atomic.Int64
	_    [64]byte

	mu     sync.Mutex // guards below; leaf lock
	line   []*inFlightWaiter
	closed bool

	outsideMu sync.Mutex // guards outside, and outsider.place; leaf lock, taken under shard.mu
	outside   list.List  // of *outsider, in order of arrival: publishes to full queues while too many wait there
}

type inFlightWaiter struct {
	bytes int64
	frees bool
	let   chan error // capacity 1
}

// outsider is a publish that waits before anything is proposed, see shard.approach.
type outsider struct {
	bytes int64
	place *list.Element // in inFlight.outside; nil: it may continue
	goOn  chan bool     // capacity 1; true: it counts in coming
}

// load is a number of publications, in the bits above bytesBits, and their bytes, in the bits below. For a moment it
// also counts publications that are about to be refused, and those that come at the same time. So there are at most a
// million publications with one GiB, plus one for each goroutine. Sums of loads may wrap; their differences are right.
type load int64

const bytesBits = 40

func loadOf(n int64) load   { return 1<<bytesBits + load(n) }
func (l load) count() int64 { return int64(l >> bytesBits) }
func (l load) bytes() int64 { return int64(l & (1<<bytesBits - 1)) }

// loaded is what is inside. Changes during the call may or may not be counted.
func (g *inFlight) loaded() load {
	out := g.out.Load() // before in, see take
	return load(g.in.Load() - out)
}

// take adds a publication of n bytes, and reports whether there is room for it. If not, the caller must call undo. As
// far as memory allows, one publication of any size may always enter an empty limit.
func (g *inFlight) take(n int64, frees bool) bool {
	// out is read before in, here and below. In the other order a publication that comes and goes in between would be
	// subtracted and not added.
	seen := g.seen.Load()
	most, waiting := load(g.in.Add(int64(loadOf(n)))-seen), load(g.atFullQueues.Load())
	if most.count() <= g.maxCount && most.bytes() <= g.maxBytes &&
		(frees || g.memory.roomy((most+waiting).count(), (most+waiting).bytes())) {
		return true
	}
	out := g.out.Load()
	all := load(g.in.Load() - out)
	g.seen.Store(out)
	return (all.count() == 1 || all.count() <= g.maxCount && all.bytes() <= g.maxBytes) &&
		(frees || g.memory.admits((all+waiting).count(), (all+waiting).bytes(), n))
}

func (g *inFlight) undo(n int64) { g.out.Add(int64(loadOf(n))) }

// enter admits n bytes if they need not wait.
func (g *inFlight) enter(n int64, frees bool) bool {
	if g.waits.Load() != 0 {
		return false
	}
	if g.take(n, frees) {
		return true
	}
	g.release(n) // for a moment it may have taken the room of a publish that is in line since then
	return false
}

// acquire admits n bytes, and waits for room until ctx ends. frees is true for operations that free memory as well.
// Errors: ErrClosed, ctx.Err(), and with that ErrMemoryFull if memory was the reason.
func (g *inFlight) acquire(ctx context.Context, n int64, frees bool) error {
	if g.enter(n, frees) {
		return nil
	}
	w := &inFlightWaiter{bytes: n, frees: frees, let: make(chan error, 1)}
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		return ErrClosed
	}
	place := len(g.line)
	if frees {
		if place = slices.IndexFunc(g.line, func(o *inFlightWaiter) bool { return !o.frees }); place < 0 {
			place = len(g.line)
		}
	}
	g.line = slices.Insert(g.line, place, w)
	g.waits.Add(1)
	g.letLocked()
	g.mu.Unlock()
	if err, known := await(ctx, w.let); known {
		return err
	}
	g.mu.Lock()
	if i := slices.Index(g.line, w); i >= 0 {
		g.line = slices.Delete(g.line, i, i+1)
		g.waits.Add(-1)
		full := !frees && g.memory.shut.Load()
		g.letLocked() // the next one may be smaller
		g.mu.Unlock()
		if full {
			return errorf("%w: %w", ErrMemoryFull, ctx.Err())
		}
		return ctx.Err()
	}
	g.mu.Unlock()
	// It was admitted, or the limit was closed, at the same moment.
	if err := <-w.let; err != nil {
		return errors.Join(err, ctx.Err())
	}
	g.release(n)
	return ctx.Err()
}

// release removes n bytes, and admits waiting publishes.
func (g *inFlight) release(n int64) { g.releaseAll(loadOf(n)) }

// releaseAll is release for any number of publications.
func (g *inFlight) releaseAll(l load) {
	g.out.Add(int64(l))
	if g.waits.Load() != 0 {
		g.mu.Lock()
		g.letLocked()
		g.mu.Unlock()
	}
}

// toFullQueue moves n bytes from inside to the publishes that wait at full queues. fromFullQueue removes them from
// there.
func (g *inFlight) toFullQueue(n int64) {
	g.atFullQueues.Add(int64(loadOf(n)))
	g.release(n)
}

func (g *inFlight) fromFullQueue(n int64) {
	g.atFullQueues.Add(-int64(loadOf(n)))
	g.look()
	g.letNear()
}

// crowded reports whether the publishes that wait at full queues, or are on their way there, have reached the limit.
func (g *inFlight) crowded() bool {
	waiting := load(g.atFullQueues.Load() + g.coming.Load())
	return waiting.count() >= g.maxCount || waiting.bytes() >= g.maxBytes
}

// stayOutside appends o to the outsiders. letNear must follow, because there may be room again.
func (g *inFlight) stayOutside(o *outsider) {
	g.outsideMu.Lock()
	defer g.outsideMu.Unlock()
	o.place = g.outside.PushBack(o)
}

// leaveOutside removes o, and returns false if it was already admitted.
func (g *inFlight) leaveOutside(o *outsider) bool {
	g.outsideMu.Lock()
	defer g.outsideMu.Unlock()
	if o.place == nil {
		return false
	}
	g.outside.Remove(o.place)
	o.place = nil
	return true
}

// letNear admits outsiders in order, as long as it is not crowded.
func (g *inFlight) letNear() {
	g.outsideMu.Lock()
	defer g.outsideMu.Unlock()
	for e := g.outside.Front(); e != nil && !g.crowded(); e = g.outside.Front() {
		o, _ := g.outside.Remove(e).(*outsider) // it holds nothing else
		o.place = nil
		g.coming.Add(int64(loadOf(o.bytes)))
		o.goOn <- true
	}
}

// came removes n bytes from coming: the publish has reached a full queue, or will not have to wait at one.
func (g *inFlight) came(n int64) {
	g.coming.Add(-int64(loadOf(n)))
	g.letNear()
}

// pending is what is published and not confirmed.
func (g *inFlight) pending() load { return g.loaded() + load(g.atFullQueues.Load()) }

// letLocked admits publishes from the head of the line, as long as they fit.
func (g *inFlight) letLocked() {
	for len(g.line) > 0 {
		w := g.line[0]
		if !g.take(w.bytes, w.frees) {
			g.undo(w.bytes)
			return
		}
		g.line = g.line[1:]
		g.waits.Add(-1)
		w.let <- nil
	}
}

// close refuses all publishes that wait in line, and all later ones. Those inside are not affected.
func (g *inFlight) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	for _, w := range g.line {
		w.let <- ErrClosed
	}
	g.waits.Add(1 - int64(len(g.line)))
	g.line = nil
}
