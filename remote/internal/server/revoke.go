package server

import (
	"maps"
	"slices"

	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// keepAuthorized calls reauthorize twice per lease until the session is over. It has its own goroutine because the hook is user code, which
// must not block the sender or the lease timer.
func (c *session) keepAuthorized() {
	for !await(c.over, c.Lease/2) {
		c.reauthorize()
	}
}

// reauthorize checks again the permissions that the session keeps using without new requests: those of its connection, consumers and
// watches. It ends whatever has lost its permission.
func (c *session) reauthorize() {
	consumers := slices.Concat(c.listConsumers(false), c.listConsumers(true))
	watches := map[string][]uint64{}
	c.mu.Lock()
	inboxes := maps.Clone(c.inboxes)
	for id, r := range c.requests {
		if w, ok := r.pending.(pendingWatch); ok {
			watches[w.queue] = append(watches[w.queue], id)
		}
	}
	c.mu.Unlock()

	var revocations []func()
	mayConsume := memoize(func(queue string) error { return c.may(Access{Action: Consume, Queue: queue}) })
	for _, d := range consumers {
		if err := mayConsume(d.info.Queue.Name); err != nil {
			revocations = append(revocations, func() { d.revoke(err) })
		}
		if d.screen != nil {
			d.screen.renew()
		}
	}
	for id, from := range inboxes {
		if mayConsume(from.Info().Queue.Name) != nil {
			c.mu.Lock()
			delete(c.inboxes, id)
			c.mu.Unlock()
		}
	}
	for queue, ids := range watches {
		if err := c.mayPublishOrConsume(queue); err != nil {
			revocations = append(revocations, func() {
				for _, id := range ids {
					c.cancelRequest(id, err)
				}
			})
		}
	}

	// Connect is checked last. If the hook has just begun to refuse everything, for example because its database is down, the session must
	// end and not its consumers: a Work waits for a new session, but returns if only its queue is refused.
	if err := c.may(Access{Action: Connect}); err != nil {
		if c.end(ending{reason: err.Error(), orderly: true}) {
			c.log.Warn("a client may no longer connect, and its session ends", "client", c.who.ID, "name", c.who.Name)
		}
		return
	}
	for _, revoke := range revocations {
		revoke()
	}
}

// memoize memoizes check, so that it is called once for each queue.
func memoize(check func(queue string) error) func(queue string) error {
	answers := map[string]error{}
	return func(queue string) error {
		err, ok := answers[queue]
		if !ok {
			err = check(queue)
			answers[queue] = err
		}
		return err
	}
}

// revoke ends d, and requeues its deliveries without counting a failure. It does not wait for the sender, which a client can block by not
// reading.
func (d *consumer) revoke(why error) {
	c := d.s
	if c.find(d.id) != d {
		return
	}
	c.unregister(d)
	if d.pulled == nil {
		c.log.Warn("a client may no longer consume from a queue", "client", c.who.ID, "name", c.who.Name, "queue", d.info.Queue.Name)
		c.link.End(codec.Append(wire.AppendUvarint(c.link.Begin(protocol.FrameEnded), d.id), why))
		c.notify()
	}
	_ = d.close(false) // a consumer that cannot be closed has ended already
}
