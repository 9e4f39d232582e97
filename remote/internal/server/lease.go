package server

// checkLease ends the session if the client has been silent for a whole lease. It takes two checks in a row to decide that, because if this
// process was suspended, the client's pings are still unread at the first check.
func (c *session) checkLease() {
	grace := c.Lease / 10
	left := c.Lease - c.link.Silence()
	c.mu.Lock()
	expired := left <= 0 && c.suspect
	c.suspect = left <= grace
	if c.ending == nil && !expired {
		wait := left - grace
		if c.suspect {
			wait = grace
		}
		c.lease.Reset(wait)
	}
	c.mu.Unlock()
	if expired {
		c.end(ending{reason: "its lease has expired", lost: true})
	}
}
