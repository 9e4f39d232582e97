package backend

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/chans"
)

// Confirm is the outcome of a PublishAsync. The zero value is unresolved. It is a struct and not an interface, so that a backend can
// allocate it together with its own state, and the API can hand it out without a wrapper.
//
// It needs no lock: Done stores wait and then loads done, while Resolve stores done and then loads wait, so at least one sees the other.
type Confirm struct {
	done atomic.Bool // err is written
	err  error
	wait atomic.Pointer[chan struct{}] // created on first use; closed by Resolve
}

// Resolve sets the outcome. It is called once, and does not block.
func (c *Confirm) Resolve(err error) {
	c.err = err
	c.done.Store(true)
	if w := c.wait.Load(); w != nil {
		close(*w)
	}
}

// Outcome reports whether Resolve has been called, and with which error.
func (c *Confirm) Outcome() (known bool, err error) {
	if !c.done.Load() {
		return false, nil
	}
	return true, c.err
}

// Done returns a channel that is closed once the outcome is known.
func (c *Confirm) Done() <-chan struct{} {
	if c.done.Load() {
		return chans.Closed
	}
	if c.wait.Load() == nil {
		w := make(chan struct{})
		c.wait.CompareAndSwap(nil, &w)
	}
	if c.done.Load() {
		return chans.Closed
	}
	return *c.wait.Load()
}
