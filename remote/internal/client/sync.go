package client

import (
	"context"
	"maps"
	"slices"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// syncAll asks for an fsync of the settlements of each consumer that has any. So an idle client causes none.
func (s *session) syncAll() {
	var all []*consumer
	for _, d := range s.leased() {
		d.mu.Lock()
		if d.pulled && d.isOverLocked() {
			s.unregister(d)
		} else if d.wantsSyncLocked() {
			all = append(all, d)
		}
		d.mu.Unlock()
	}
	for _, group := range groupByClaim(all) {
		go s.sync(group) // ends with s at the latest
	}
}

// wantsSyncLocked reports whether the caller has to call sync.
func (d *consumer) wantsSyncLocked() bool {
	l := d.lease
	if l == nil || l.syncing || l.phase != attached || l.ledgers[0].pending == 0 {
		return false
	}
	l.syncing = true
	return true
}

// isOverLocked reports whether the delivery of a Get needs no claim any more. A program need not settle it.
func (d *consumer) isOverLocked() bool {
	e := d.lease.entryOf(d.ticket)
	if d.lease.phase != attached {
		return false
	}
	return e == nil || e.state == held && d.lease.ledgers[side(d.ticket.Overlay)].deadline(e)+model.Instant(d.s.lease) < d.c.Clock.Now()
}

func (s *session) sync(group []*consumer) {
	rounds := make([]uint32, len(group))
	for i, d := range group {
		d.mu.Lock()
		if d.lease != nil { // An Attach that is still running may drop the lease at any time.
			rounds[i] = d.lease.ledgers[0].beginSync()
		}
		d.mu.Unlock()
	}
	a := protocol.Syncing{Consumer: group[0].id}
	if group[0].pulled {
		a = protocol.Syncing{Gets: group[0].info.Queue.ID}
	}
	_, err := sessionCall(context.Background(), s, protocol.Sync, a) // after an error the next ping tries again
	for i, d := range group {
		d.mu.Lock()
		if l := d.lease; l != nil {
			l.syncing = false
			if err == nil {
				l.ledgers[0].confirm(rounds[i])
			}
		}
		if d.pulled && d.s == s && d.isOverLocked() {
			s.unregister(d)
		}
		d.mu.Unlock()
	}
}

// leased returns the consumers of s that may have a lease, including those of Get.
func (s *session) leased() []*consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Values(s.consumers)), maps.Values(s.gets))
}

func (s *session) hasLeases() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.consumers)+len(s.gets) > 0
}

// awaitClaims is the first step of Close. It waits for a server while there are settlements that none has confirmed, and for the claims
// that are under way. Otherwise jobs that have succeeded would run again, and the others would wait for the lease.
func (c *Client) awaitClaims() {
	unconfirmed := func(d *consumer) bool {
		return d.lease != nil && d.lease.givenUp == nil && d.lease.ledgers[0].pending > 0
	}
	for {
		c.mu.Lock()
		s, connected, changed := c.session, c.connErr == nil, c.changed
		c.mu.Unlock()
		waits, left := c.carrier.has(func(d *consumer) bool { return connected || unconfirmed(d) })
		if s != nil && !connected {
			for _, d := range s.leased() {
				d.mu.Lock()
				waits = waits || unconfirmed(d)
				d.mu.Unlock()
			}
		}
		if !waits && c.dropping.Load() == 0 {
			return
		}
		select {
		case <-changed:
		case <-left:
		case <-c.ctx.Done():
			return
		}
	}
}
