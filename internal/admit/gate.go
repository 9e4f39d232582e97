package admit

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Gate limits the unconfirmed publishes, in messages and in bytes, and keeps the broker within its memory limit. A publish that does not
// fit waits, and later ones queue up behind it. Operations that free memory never block on the memory limit, so they are admitted ahead of
// the publishes that might. So are the publishes of handlers (see handlers.go) and, in an outage, those to short queues (see allowance).
//
// A publish that is in the log and finds its queue full leaves the in-flight limit, and waits at that queue (see package replica). What
// stays in flight needs no consumer to finish, so a queue without consumers does not block publishes to other queues.
//
// A publish that need not wait takes no lock. Still, no waiter is forgotten while there is room. A waiter first increments waiterCount and
// then looks for room, while Release first makes room and then reads waiterCount. So at least one of them sees the other.
type Gate struct {
	maxCount     int64 // fixed, as maxBytes is
	maxBytes     int64
	afterFunc    AfterFunc
	memory       memoryLimit
	overfull     overfull
	shares       shares
	waiterCount  atomic.Int64 // len(waiters), plus one each while the gate is closed, a queue is overfull elsewhere or beyond its share
	heldCount    atomic.Int64 // the publishes that wait in awaitTargets
	atFullQueues atomic.Int64 // a Load: the publishes that wait at full queues
	reserved     atomic.Int64 // a Load: the deferred publishes that were admitted, and have not reached their queue yet

	// What is in flight is in - out, and both only grow. Publishers change in and the log changes out, all the time and on different CPUs,
	// so each has its own cache line.
	_    [64]byte
	in   atomic.Int64 // a Load, like out
	seen atomic.Int64 // an earlier value of out, which is often enough to know that there is room
	_    [64]byte
	out  atomic.Int64
	_    [64]byte

	mu        sync.Mutex // guards below; leaf lock
	waiters   []*waiter
	impatient bool  // a waiter with failFast or handler may be waiting
	closed    error // see Close
	long      longQueues
	heldWake  chan struct{} // closed when the result of heldLocked may have changed; nil while nobody waits for that

	stopStallTimer func() bool // see watchMemoryLocked; guarded by mu

	deferredMu sync.Mutex // guards deferred and Deferred.element; a leaf lock that may be taken under a replica lock
	deferred   list.List  // of *Deferred, in order of arrival
}

type waiter struct {
	bytes    int64
	frees    bool
	failFast bool       // it fails, and does not wait, when memory is full
	handler  bool       // see backend.ForHandler
	admitted chan error // capacity 1

	stopTimer func() bool // see watchHandlerLocked; guarded by Gate.mu

	targets     []model.QueueID // see Request
	noAllowance bool            // likewise
	long        bool            // it has a long target, as of version
	version     uint64          // of Gate.long
}

// Load packs a number of publishes, in the bits above bytesBits, and their bytes, in the bits below, so that one atomic add changes both.
// The fields suffice for the highest limits, a million publishes and 1 GiB, plus one publish for each goroutine that is about to be
// refused. Sums of loads may wrap; their differences are right.
type Load int64

const bytesBits = 40

// LoadOf returns the load of one publish of n bytes.
func LoadOf(n int64) Load { return 1<<bytesBits + Load(n) }

func (l Load) Count() int64 { return int64(l >> bytesBits) }

func (l Load) bytes() int64 { return int64(l & (1<<bytesBits - 1)) }

// InFlight returns the admitted load. Changes during the call may or may not be counted.
func (g *Gate) InFlight() Load {
	out := g.out.Load() // before in, see tryAdd
	return Load(g.in.Load() - out)
}

// Crowded reports whether the publishes in flight take a quarter of their limit.
func (g *Gate) Crowded() bool {
	load := g.InFlight()
	return 4*load.Count() >= g.maxCount || 4*load.bytes() >= g.maxBytes
}

// tryAdd adds a publish of n bytes, and reports whether there is room for it. If not, the caller must call undo. As far as memory allows,
// one publish of any size is admitted when nothing else is in flight.
func (g *Gate) tryAdd(n int64, frees bool) bool {
	// out is read before in, here and below. In the other order a publish that comes and goes in between would be subtracted and not added.
	seen := g.seen.Load()
	atMost, waiting := Load(g.in.Add(int64(LoadOf(n)))-seen), Load(g.atFullQueues.Load())
	if atMost.Count() <= g.maxCount && atMost.bytes() <= g.maxBytes &&
		(frees || g.memory.certainlyAdmits((atMost+waiting).Count(), (atMost+waiting).bytes())) {
		return true
	}
	out := g.out.Load()
	all := Load(g.in.Load() - out)
	g.seen.Store(out)
	return (all.Count() == 1 || all.Count() <= g.maxCount && all.bytes() <= g.maxBytes) &&
		(frees || g.memory.admits((all+waiting).Count(), (all+waiting).bytes(), n))
}

func (g *Gate) undo(n int64) { g.out.Add(int64(LoadOf(n))) }

// TryAcquire admits a publish of n bytes if it need not wait, and reports whether it has.
func (g *Gate) TryAcquire(n int64, frees bool) bool {
	if g.waiterCount.Load() != 0 {
		return false
	}
	if g.tryAdd(n, frees) {
		return true
	}
	g.Release(n) // for a moment it may have taken the room of a publish that now waits
	return false
}

// Acquire admits a publish of n bytes, and waits for room until ctx ends. frees is true for an operation that also frees memory. The error
// is that of Close or ctx.Err(). With the latter it also matches ErrMemoryFull, if memory was the reason for the wait.
func (g *Gate) Acquire(ctx context.Context, n int64, frees bool) error {
	if g.TryAcquire(n, frees) {
		return nil
	}
	handler := !frees && backend.IsForHandler(ctx)
	return g.wait(ctx, &waiter{bytes: n, frees: frees, handler: handler, noAllowance: true, admitted: make(chan error, 1)})
}

var errWouldBlock = errtext.Errorf("%w: %w", backend.ErrWouldBlock, backend.ErrMemoryFull)

// Request is a publish that TryAcquire has refused.
type Request struct {
	Bytes       int64
	Targets     []model.QueueID
	NoAllowance bool // it waits in an outage even if its targets are short
	FailFast    bool // it waits only for the publishes in flight, and not for memory
	ToLocal     bool // a target is a local queue, which ends if its consumer is stuck; so a handler can wait for it
}

// Await is Acquire for a publish whose queues are known. Where r does not wait, the error matches ErrWouldBlock and ErrMemoryFull.
func (g *Gate) Await(ctx context.Context, r Request) error {
	handler := backend.IsForHandler(ctx)
	if err := g.awaitTargets(ctx, &r, handler); err != nil {
		return err
	}
	return g.wait(ctx, &waiter{
		bytes: r.Bytes, targets: r.Targets, noAllowance: r.NoAllowance, failFast: r.FailFast, handler: handler,
		admitted: make(chan error, 1),
	})
}

// awaitTargets returns when no target of r holds up its own publishers. The caller holds up no other publish meanwhile.
func (g *Gate) awaitTargets(ctx context.Context, r *Request, handler bool) error {
	var stalled *bool // guarded by mu; nil until a handler waits
	for {
		g.mu.Lock()
		why := g.heldLocked(r, handler)
		givesUp := stalled != nil && *stalled
		if why != nil && g.heldWake == nil {
			g.heldWake = make(chan struct{})
		}
		wake := g.heldWake
		g.mu.Unlock()
		if why == nil {
			return nil
		}
		if r.FailFast {
			return errtext.Errorf("%w: %w", backend.ErrWouldBlock, why)
		}
		if givesUp {
			return why
		}
		if handler && stalled == nil {
			stalled = new(bool)
			defer g.watchHeld(stalled)()
		}
		g.heldCount.Add(1)
		_, changed := chans.Await(ctx, wake)
		g.heldCount.Add(-1)
		if !changed {
			return errtext.Errorf("%w: %w", why, ctx.Err())
		}
	}
}

// heldLocked returns why r must wait for one of its targets, or nil.
func (g *Gate) heldLocked(r *Request, handler bool) error {
	switch {
	case g.closed != nil:
	case g.shares.holdsLocked(r.Targets, handler):
		return errBeyondShare
	case g.overfull.holdsLocked(r.Targets, handler && !r.ToLocal):
		return errOverfull
	}
	return nil
}

func (g *Gate) wakeHeldLocked() {
	if g.heldWake != nil {
		close(g.heldWake)
		g.heldWake = nil
	}
}

func (g *Gate) wait(ctx context.Context, w *waiter) error {
	n, frees := w.bytes, w.frees
	g.mu.Lock()
	if closed := g.closed; closed != nil {
		g.mu.Unlock()
		return closed
	}
	at := len(g.waiters)
	if frees {
		at = slices.IndexFunc(g.waiters, func(other *waiter) bool { return !other.frees })
		if at < 0 {
			at = len(g.waiters)
		}
	}
	g.waiters = slices.Insert(g.waiters, at, w)
	g.impatient = g.impatient || w.failFast || w.handler
	g.waiterCount.Add(1)
	g.admitLocked()
	if w.handler && len(w.admitted) == 0 {
		g.watchHandlerLocked(w)
		defer g.endWatch(w)
	}
	g.mu.Unlock()
	if err, known := chans.Await(ctx, w.admitted); known {
		return err
	}
	g.mu.Lock()
	if i := slices.Index(g.waiters, w); i >= 0 {
		g.waiters = slices.Delete(g.waiters, i, i+1)
		g.waiterCount.Add(-1)
		full := !frees && g.memory.full.Load()
		g.admitLocked() // the next one may be smaller
		g.mu.Unlock()
		if full {
			return errtext.Errorf("%w: %w", backend.ErrMemoryFull, ctx.Err())
		}
		return ctx.Err()
	}
	g.mu.Unlock()
	// It was admitted, or the gate was closed, just as ctx ended.
	if err := <-w.admitted; err != nil {
		return errors.Join(err, ctx.Err())
	}
	g.Release(n)
	return ctx.Err()
}

// Release removes n bytes, and admits waiting publishes.
func (g *Gate) Release(n int64) { g.ReleaseAll(LoadOf(n)) }

// ReleaseAll is Release for any number of publishes.
func (g *Gate) ReleaseAll(l Load) {
	g.out.Add(int64(l))
	g.admitWaiters()
}

// Pending returns the load of all unconfirmed publishes.
func (g *Gate) Pending() Load { return g.InFlight() + Load(g.atFullQueues.Load()) }

// admitLocked admits waiters in order, as long as they fit.
func (g *Gate) admitLocked() {
	g.relieveLocked()
	for len(g.waiters) > 0 {
		w := g.waiters[0]
		if !g.tryAdd(w.bytes, w.frees) {
			g.undo(w.bytes)
			if w.frees || !g.memory.full.Load() || !g.overtakeLocked() {
				g.watchMemoryLocked()
				return
			}
			continue
		}
		g.waiters = g.waiters[1:]
		g.waiterCount.Add(-1)
		w.admitted <- nil
	}
}

// overtakeLocked is called while memory is full. It admits the waiters that fit into the reserve or the allowance, and refuses those that
// fail fast. It reports whether the first waiter is among them.
func (g *Gate) overtakeLocked() bool {
	outage := g.InOutage()
	if !outage && !g.impatient {
		return false
	}
	g.impatient = false
	first := g.waiters[0]
	g.waiters = slices.DeleteFunc(g.waiters, func(w *waiter) bool {
		long := w.noAllowance || g.long.hasTargetOf(w)
		switch {
		case w.handler && g.tryAddToReserve(w.bytes, long), outage && !long && g.tryAddToAllowance(w.bytes):
			w.admitted <- nil
		case w.failFast:
			w.admitted <- errWouldBlock
		default:
			g.impatient = g.impatient || w.handler
			return false
		}
		g.waiterCount.Add(-1)
		return true
	})
	return len(g.waiters) == 0 || g.waiters[0] != first
}

// Close refuses all publishes that wait, and all later ones, with the error why. Those in flight are not affected.
func (g *Gate) Close(why error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = why
	for _, w := range g.waiters {
		w.admitted <- why
	}
	g.waiterCount.Add(1 - int64(len(g.waiters)))
	g.waiters = nil
	g.wakeHeldLocked()
	if g.stopStallTimer != nil {
		g.stopStallTimer()
	}
}

// Init sets the limits, before the first use.
func (g *Gate) Init(pending int, pendingBytes, memory int64, afterFunc AfterFunc) {
	g.afterFunc = afterFunc
	g.maxCount = int64(pending)
	g.maxBytes = pendingBytes
	g.memory.open(memory)
	g.overfull.changes = make(chan struct{}, 1)
	g.shares.beyond = map[model.QueueID]excess{}
}

// admitWaiters admits waiters if there is room. It is called after room was made, and a waiter looks for room after it has queued up, so no
// wakeup is lost.
func (g *Gate) admitWaiters() {
	if g.waiterCount.Load() != 0 {
		g.mu.Lock()
		g.admitLocked()
		g.mu.Unlock()
	}
}

// waiting returns the number of publishes that wait to be admitted.
func (g *Gate) waiting() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.waiters) + int(g.heldCount.Load())
}
