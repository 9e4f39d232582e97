// Package accept protects a listener from peers that have not logged in. It limits how many of them there are (Handshakes), how fast they
// can try passwords (Guesses), and how much they can write to the log (Refusals, HungUp). All follow the system clock, as sockets do.
package accept

import (
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

// SlowHandshake is the usual age at which a handshake may be aborted to make room for a new one, so that idle sockets cannot lock clients
// out.
const SlowHandshake = time.Second

// Handshakes limits the connections that have not logged in yet. It is safe for concurrent use.
type Handshakes struct {
	clock *clock.Keeper // fixed, like slow and slots
	slow  time.Duration
	slots chan struct{} // a semaphore

	mu       sync.Mutex    // guards the fields below, and those of each Handshake; leaf lock
	all      []*Handshake  // oldest first; aborted handshakes are removed
	advanced time.Duration // when a handshake last completed a step
	front    time.Duration // the latest beginning of a step that has been completed
}

// Handshake is the slot of one connection.
type Handshake struct {
	limiter *Handshakes // fixed, like abort
	abort   func()

	began  time.Duration // its current step, by the monotonic clock
	paused bool
}

// NewHandshakes returns a limit of that many connections, which may be aborted from the age slow on.
func NewHandshakes(limit int, slow time.Duration) *Handshakes {
	return &Handshakes{clock: clock.New(nil, nil), slow: slow, slots: make(chan struct{}, limit)}
}

// Begin waits for a slot, so that a burst of reconnects queues up in the listener's backlog instead of being refused. It returns nil if
// stop is closed first. abort is called if the handshake is slow and its slot is needed. abort must not block, and must lead to a call of
// End.
func (hs *Handshakes) Begin(stop <-chan struct{}, abort func()) *Handshake {
	if !hs.acquire(stop) {
		return nil
	}
	h := &Handshake{limiter: hs, abort: abort, began: hs.now()}
	hs.mu.Lock()
	defer hs.mu.Unlock()
	hs.all = append(hs.all, h)
	return h
}

func (hs *Handshakes) now() time.Duration { return time.Duration(hs.clock.Own()) }

func (hs *Handshakes) acquire(stop <-chan struct{}) bool {
	select {
	case hs.slots <- struct{}{}:
		return true
	default:
	}
	for {
		hs.abortSlow()
		again := make(chan struct{})
		cancel := hs.clock.AfterFunc(SlowHandshake/10, func() { close(again) })
		select {
		case hs.slots <- struct{}{}:
			cancel()
			return true
		case <-stop:
			cancel()
			return false
		case <-again:
		}
	}
}

// abortSlow ends the oldest handshake that is slow, if there is one. In a reconnect storm all steps take long, because the server or the
// clients are short of CPU, and an abort would only waste the work done so far. So while steps are being completed, a handshake is slow
// only if much younger steps have overtaken it.
func (hs *Handshakes) abortSlow() {
	now := hs.now()
	hs.mu.Lock()
	if now-hs.advanced < SlowHandshake {
		now = hs.front
	}
	i := slices.IndexFunc(hs.all, func(h *Handshake) bool { return !h.paused && now-h.began >= hs.slow })
	if i < 0 {
		hs.mu.Unlock()
		return
	}
	slow := hs.all[i]
	hs.all = slices.Delete(hs.all, i, i+1)
	hs.mu.Unlock()
	slow.abort()
}

// Advance records that the client has completed a step, and restarts the age of h. A handshake must have a fixed number of steps.
func (h *Handshake) Advance() {
	hs := h.limiter
	now := hs.now()
	hs.mu.Lock()
	defer hs.mu.Unlock()
	hs.advanced = now
	hs.front = max(hs.front, h.began)
	h.began = now
}

// Pause stops h from aging while the client waits for the server. Otherwise a server with slow logins would abort each handshake to make
// room for the next.
func (h *Handshake) Pause() (resume func()) {
	hs := h.limiter
	since := hs.now()
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h.paused = true
	return func() {
		took := hs.now() - since
		hs.mu.Lock()
		defer hs.mu.Unlock()
		h.began += took
		h.paused = false
	}
}

// End frees the slot. It must be called once.
func (h *Handshake) End() {
	hs := h.limiter
	hs.mu.Lock()
	hs.all = slices.DeleteFunc(hs.all, func(other *Handshake) bool { return other == h })
	hs.mu.Unlock()
	<-hs.slots
}
