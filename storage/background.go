package storage

import "sync"

// background starts and stops the preallocator and the compactor.
type background struct {
	quit chan struct{} // closed by stop
	wg   sync.WaitGroup
}

// start calls run on a new goroutine. run must return soon after stop is called.
func (b *background) start(run func()) { b.wg.Go(run) }

// stop tells the goroutines to end, and does not wait for them. Close calls it once.
func (b *background) stop() { close(b.quit) }

func (b *background) wait() { b.wg.Wait() }

// stopped returns a channel that is closed by stop.
func (b *background) stopped() <-chan struct{} { return b.quit }

// signal wakes the one goroutine that receives from it. It is never closed.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

// send wakes the receiver, unless a wake-up is already pending. It never blocks.
func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}
