package pool

import "sync/atomic"

// warmHandler is the idle handler that gets the next delivery. A handler that has just run a job takes this place again. A channel would
// wake all handlers in turn, and with thousands of queues each would have a stack that is cold in the CPU's cache.
type warmHandler struct {
	state atomic.Int32
	woken chan struct{} // sent by wake after it has set warmWoken, received by wait; capacity 1
}

const (
	warmNone = iota
	warmWaiting
	warmWoken
)

// claim reports whether the place was free. The caller must then call wait.
func (h *warmHandler) claim() bool { return h.state.CompareAndSwap(warmNone, warmWaiting) }

// wait gives up the place after a wake or a value on other. It reports whether there was a wake.
func (h *warmHandler) wait(other <-chan struct{}) bool {
	select {
	case <-h.woken:
	case <-other:
		if h.state.CompareAndSwap(warmWaiting, warmNone) {
			return false
		}
		<-h.woken
	}
	h.state.Store(warmNone)
	return true
}

// wake reports whether a handler was waiting. It does not block.
func (h *warmHandler) wake() bool {
	if !h.state.CompareAndSwap(warmWaiting, warmWoken) {
		return false
	}
	h.woken <- struct{}{}
	return true
}
