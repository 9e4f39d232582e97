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
	now := c.leaseClock.now()
	until, lease := c.carrier.firstExpiry(now)
	c.mu.Lock()
	disconnected := c.connErr != nil
	if s := c.session; s != nil {
		until = min(until, time.Duration(s.validFor.Load()))
		lease = s.lease
	}
	c.mu.Unlock()
	if !disconnected || c.SameHost || until == math.MaxInt64 || until <= now {
		return 0, false
	}
	return min(max((until-now)/4, lease/20, minHeadStart), attemptTimeout), true
}

// firstExpiry returns when the first carried consumer has to be given up or, after that, when its whole lease ends, since a claim
// until then saves its deliveries a failure. It returns math.MaxInt64 if there is no such consumer.
func (k *carrier) firstExpiry(now time.Duration) (until, lease time.Duration) {
	until = math.MaxInt64
	k.has(func(d *consumer) bool {
		switch l := d.lease; {
		case l.phase == attached:
		case l.givenUp == nil:
			until = min(until, l.until)
		case now < l.end:
			until = min(until, l.end)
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
