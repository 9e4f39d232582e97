package client

import (
	"math"
	"time"
)

// hangTimeout returns how long a search may wait for a dial or a hello before it tries anew. ok is false unless a lease is running out.
//
// An attempt that hangs must not use up the lease: a server may be back in the meantime, or behind another address. The wait is a quarter
// of what is left, so that a server that is only overloaded gets few extra handshakes.
func (c *Client) hangTimeout() (wait time.Duration, ok bool) {
	until, lease := c.carrier.firstExpiry()
	c.mu.Lock()
	disconnected := c.connErr != nil
	if s := c.session; s != nil {
		until = min(until, time.Duration(s.validFor.Load()))
		lease = s.lease
	}
	c.mu.Unlock()
	now := c.leaseClock.now()
	if !disconnected || c.SameHost || until == math.MaxInt64 || until <= now {
		return 0, false
	}
	return min(max((until-now)/4, lease/20, minHeadStart), attemptTimeout), true
}

// firstExpiry returns when the first carried consumer has to be given up, or math.MaxInt64 if there is none.
func (k *carrier) firstExpiry() (until, lease time.Duration) {
	until = math.MaxInt64
	k.has(func(d *consumer) bool {
		if l := d.lease; l.givenUp == nil && l.phase != attached {
			until = min(until, l.until)
		}
		lease = k.lease
		return false
	})
	return until, lease
}

// overdue returns a channel that fires after the hangTimeout. It is nil unless a lease is running out.
func (c *Client) overdue() <-chan time.Time {
	if wait, ok := c.hangTimeout(); ok {
		return time.After(wait)
	}
	return nil
}
