package server

import (
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// ending says why and how a session ends.
type ending struct {
	reason    string
	lost      bool // its deliveries count a failure
	orderly   bool // the client is alive, so requests in flight get time to finish
	bye       bool // the client has closed
	keeps     bool // the queues keep the consumers that have a lease, for the client to claim
	replaced  bool // the client has come back for a new session, so it is alive
	away      bool // the client had no connection, so it may be dead; set by end
	violation bool
}

const (
	// finishTimeout is how long an orderly end waits for running requests. Any that remain are blocked, and their client resends them.
	finishTimeout = 200 * time.Millisecond
	// endTimeout is how long a client has to read the End frame, send its last acks and close the connection.
	endTimeout = time.Second
	// byeTimeout bounds each wait for the publishes of a closing client.
	byeTimeout = 2 * time.Second
)

// end begins to end the session, and returns false if that has already begun.
func (c *session) end(how ending) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ending != nil {
		return false
	}
	how.away = !c.connected && !how.replaced
	c.ending = &how
	go c.windDown(&how) // ends within its timeouts, and the sender waits for it
	return true
}

// windDown gives the requests in flight time to finish, while the sender still runs.
func (c *session) windDown(how *ending) {
	defer close(c.over)
	c.dropWatches()
	switch {
	case how.bye: // as in Broker.Close, accepted publishes complete and blocked ones fail
		c.publisher.await(c, byeTimeout/4)
		c.cancelRequests()
		await(c.whenSettled(), byeTimeout)
	case how.orderly:
		await(c.whenSettled(), finishTimeout)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if how.orderly || how.violation {
		_ = c.conn.raw.SetDeadline(time.Now().Add(endTimeout)) // the sender may be blocked by a client that does not read
	} else {
		_ = c.conn.raw.SetDeadline(time.Now())
	}
}

func (c *session) whenSettled() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.requests) == 0 {
		return chans.Closed
	}
	c.settled = make(chan struct{})
	return c.settled
}

func (c *session) cancelRequests() {
	c.mu.Lock()
	ids := slices.Sorted(maps.Keys(c.requests))
	c.mu.Unlock()
	for _, id := range slices.Backward(ids) { // newest first, so that a later request cannot take the place of a cancelled one
		c.cancelRequest(id, engine.ErrClosed)
	}
}

func (c *session) closeConn() {
	c.mu.Lock()
	conn := c.conn
	c.mu.Unlock()
	_ = conn.raw.Close()
}

// finishSession is the last step of the sender. A live client is told of the end before its deliveries can go to other consumers, so that
// its handlers are cancelled first. A closing client is told afterwards, so that its Close returns only when they are requeued.
func (c *session) finishSession(spare *outbox) {
	how := c.ending
	if how.bye {
		c.release(false)
	}
	if how.bye && !how.keeps { // a client that keeps its consumers only moves to another node
		c.waivers.leave(c.clientName(), c.newcomer, &c.suspects.Probation, c.clock.Own())
	}
	if how.orderly || how.violation {
		c.sendEnd(spare, how)
	}
	c.closeConn()
	<-c.conn.done
	if how.lost && (how.violation || c.delivered.Load() > 0 && !c.hasMoved()) {
		c.log.Warn("a client is lost, and its unacked messages count a failure",
			"client", c.who.ID, "name", c.who.Name, "program", c.who.Program, "address", c.who.Address, "reason", how.reason)
	} else {
		c.log.Debug("a client has left", "client", c.who.ID, "name", c.who.Name, "reason", how.reason)
	}
	c.release(how.lost)
	c.lease.Stop()
	close(c.gone)
	c.Server.mu.Lock()
	defer c.Server.mu.Unlock()
	delete(c.sessions, c.secret)
}

func (c *session) sendEnd(spare *outbox, how *ending) {
	_ = c.conn.raw.SetDeadline(time.Now().Add(endTimeout))
	c.send(spare)
	c.awaitOrdered()
	if early, ok := c.backend.(backend.EarlyConfirmer); ok && !how.bye {
		early.AwaitConfirmed() // the client moves on in any case
	}
	end := protocol.End{Reason: how.reason, Violation: how.violation, Accepted: c.accepted, Keeps: how.keeps}
	c.link.End(codec.Append(c.link.BeginAs(link.Prompt, protocol.FrameEnd), end))
	late := time.NewTimer(endTimeout)
	defer late.Stop()
	for {
		c.link.Flush()
		select {
		case <-c.wake: // the reader may only now have attached a new connection to the link
		case <-late.C:
			return
		case <-c.conn.done:
			c.link.Flush()
			if how.violation { // closing with unread data would reset the connection, and could lose the reason
				_, _ = io.CopyN(io.Discard, c.conn, 1<<20)
			}
			return
		}
	}
}

// release ends the requests, consumers, backups and exclusive queues of the session.
func (c *session) release(lost bool) {
	c.abort()
	c.cancelRequests()
	c.closeConsumers(lost) // at once, since a call may be slow to end
	c.workers.Wait()
	c.closeConsumers(lost)
	c.closeGetters(lost)
	c.deleteOwned()
}

// closeConsumers stops all consumers before it closes one. Otherwise a requeued message could go to another consumer of the same lost
// client, and fail twice. Stopping also requeues, without a failure, what the client was never sent.
func (c *session) closeConsumers(lost bool) {
	var all []*consumer
	c.mu.Lock()
	for id, d := range c.consumers {
		if d.ready {
			delete(c.consumers, id)
			all = append(all, d)
		}
	}
	c.mu.Unlock()
	var stopping []<-chan struct{}
	for _, d := range all {
		if d.pulled == nil {
			stopping = append(stopping, d.Stop())
		}
	}
	for _, stopped := range stopping {
		<-stopped
	}
	var closing sync.WaitGroup
	for _, d := range all {
		closing.Go(func() { d.release(lost) }) // concurrently, since each waits for a commit
	}
	closing.Wait()
}
