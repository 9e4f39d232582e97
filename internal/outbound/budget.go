package outbound

import (
	"container/heap"
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
)

// Large is the size in bytes from which a message needs a reservation. The write buffer of a connection bounds the smaller ones.
const Large = 32 << 10

// timeSlice is how long a body stays in memory while others wait. It is several times what reading the body takes, so a client that keeps
// up gets it in one slice, and reading it again for a slow one takes a fraction of the time.
func timeSlice(bytes int64) time.Duration {
	return 10*time.Millisecond + time.Duration(bytes)*5*time.Millisecond>>20
}

// readTime is how long a read may hold up the others. One that takes longer is waiting for a node that does not respond, or for the disk.
func readTime(bytes int64) time.Duration { return time.Second + 20*timeSlice(bytes) }

// claimTime is how long the result of Request waits for its Claim.
const claimTime = 100 * time.Millisecond

// A Budget has two wait queues, which it serves alternately, so that neither new messages nor partly sent ones can starve the others.
const (
	firstRead = iota
	reread
)

// Budget grants reservations while less than its limit is in use. So the limit is exceeded by at most one reservation, and a message of any
// size can be sent. It is safe for concurrent use after Init.
type Budget struct {
	limit int64 // fixed, like clock
	clock *clock.Keeper

	mu        sync.Mutex // guards the fields below, and the reservations; leaf lock
	used      int64
	granted   byExpiry
	waiters   [2]list.List // of *Reservation, oldest first
	nextQueue int
	stopTimer func() bool // nil unless a reservation waits for an expiry
}

// Init sets the limit.
func (b *Budget) Init(limitBytes int64) {
	b.limit = limitBytes
	b.clock = clock.New(nil, nil)
}

// Reservation is granted room in a Budget, or a request that is waiting for it.
type Reservation struct {
	budget *Budget // fixed, like the next three
	bytes  int64
	queue  int
	wake   func() // called under Budget.mu when it is granted after a wait

	lifetime time.Duration // from the grant to the expiry
	element  *list.Element // its element in Budget.waiters; nil unless it is waiting
	granted  bool
	index    int // in Budget.granted
	expiry   time.Duration
	data     []byte // of a Body, while it is granted
}

// TryReserve returns room for reading a message, or nil if there is none or others wait.
func (b *Budget) TryReserve(bytes int64) *Reservation {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waitingLocked() || !b.makeRoomLocked() {
		return nil
	}
	r := &Reservation{budget: b, bytes: bytes, lifetime: readTime(bytes)}
	b.grantLocked(r)
	return r
}

// Reserve waits for room for reading a message. The error is that of ctx, which matters only if it has to wait.
func (b *Budget) Reserve(ctx context.Context, bytes int64) (*Reservation, error) {
	return b.reserve(ctx, bytes, firstRead)
}

func (b *Budget) reserve(ctx context.Context, bytes int64, queue int) (*Reservation, error) {
	if r := b.TryReserve(bytes); r != nil {
		return r, nil
	}
	granted := make(chan struct{}, 1)
	r := &Reservation{budget: b, bytes: bytes, queue: queue, lifetime: readTime(bytes), wake: func() { chans.Notify(granted) }}
	b.enqueue(r)
	select {
	case <-granted:
		return r, nil
	case <-ctx.Done():
		r.Release()
		return nil, ctx.Err()
	}
}

// Request is like Reserve, for a caller that must not wait. It calls wake, which must not block, when Claim would succeed.
func (b *Budget) Request(bytes int64, wake func()) *Reservation {
	r := &Reservation{budget: b, bytes: bytes, lifetime: claimTime, wake: wake}
	b.enqueue(r)
	return r
}

// Claim reports whether a reservation from Request has been granted, and if so extends it for the time of a read. If the grant has already
// expired, the request goes to the end of the wait queue again.
func (r *Reservation) Claim() bool {
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if !r.granted && r.element == nil {
		r.element = b.waiters[r.queue].PushBack(r)
		b.admitLocked()
	}
	if r.granted {
		r.expiry = b.now() + readTime(r.bytes)
		heap.Fix(&b.granted, r.index)
	}
	return r.granted
}

// Release gives up the room, or cancels the wait for it. It is idempotent, and r may be nil.
func (r *Reservation) Release() {
	if r == nil {
		return
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.element != nil {
		b.waiters[r.queue].Remove(r.element)
		r.element = nil
	}
	if r.granted {
		b.revokeLocked(r)
	}
	b.admitLocked()
}

func (b *Budget) now() time.Duration { return time.Duration(b.clock.Own()) }

func (b *Budget) enqueue(r *Reservation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r.element = b.waiters[r.queue].PushBack(r)
	b.admitLocked()
}

func (b *Budget) waitingLocked() bool { return b.waiters[firstRead].Len()+b.waiters[reread].Len() > 0 }

// admitLocked grants what fits, and sets the timer for the rest.
func (b *Budget) admitLocked() {
	if b.stopTimer != nil {
		b.stopTimer()
		b.stopTimer = nil
	}
	for b.waitingLocked() {
		if !b.makeRoomLocked() {
			b.stopTimer = b.clock.AfterFunc(b.granted[0].expiry-b.now(), b.admit)
			return
		}
		queue := &b.waiters[b.nextQueue]
		b.nextQueue = (b.nextQueue + 1) % len(b.waiters)
		if queue.Len() == 0 {
			continue
		}
		r, _ := queue.Remove(queue.Front()).(*Reservation) // The queue holds no other type.
		r.element = nil
		b.grantLocked(r)
		r.wake()
	}
}

func (b *Budget) admit() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.admitLocked()
}

// makeRoomLocked revokes expired reservations until usage is below the limit, and reports whether it is.
func (b *Budget) makeRoomLocked() bool {
	for b.used >= b.limit {
		if b.granted[0].expiry > b.now() {
			return false
		}
		b.revokeLocked(b.granted[0])
	}
	return true
}

func (b *Budget) grantLocked(r *Reservation) {
	r.granted = true
	r.expiry = b.now() + r.lifetime
	b.used += r.bytes
	heap.Push(&b.granted, r)
}

func (b *Budget) revokeLocked(r *Reservation) {
	r.granted = false
	r.data = nil
	b.used -= r.bytes
	heap.Remove(&b.granted, r.index)
}

// byExpiry is a heap whose first reservation is the next to expire.
type byExpiry []*Reservation

func (h byExpiry) Len() int           { return len(h) }
func (h byExpiry) Less(i, j int) bool { return h[i].expiry < h[j].expiry }

func (h byExpiry) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index = i
	h[j].index = j
}

func (h *byExpiry) Push(x any) {
	r, _ := x.(*Reservation) // No other type is pushed.
	r.index = len(*h)
	*h = append(*h, r)
}

func (h *byExpiry) Pop() any {
	last := len(*h) - 1
	r := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return r
}
