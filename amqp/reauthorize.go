package amqp

import (
	"fmt"
	"sync/atomic"
)

// currentAccess is the Access of a connection, which Reauthorize replaces.
type currentAccess struct {
	atomic.Pointer[Access]
	rechecks atomic.Uint64 // calls of checkConsumers, which outdate the answers that a parkedCheck remembers
}

func (a *currentAccess) allows(p permission, name string) bool { return a.Load().allows(p, name) }

// authorizer is the argument of Reauthorize.
type authorizer func(user, vhost string) (Access, error)

// Reauthorize replaces the permissions of all connections with what access returns, after the source of Options.Login has changed. It
// closes a connection with the reply code 320 if access returns an error, or if the connection has a consumer on a queue that it may no
// longer read. Its unacked messages are requeued without counting a failure.
//
// Logins that are under way call access later, so it must be safe for concurrent use. Do not call Reauthorize itself concurrently.
func (s *Server) Reauthorize(access func(user, vhost string) (Access, error)) {
	latest := authorizer(access)
	s.authorizer.Store(&latest)
	for _, c := range s.openConnections() {
		if refusal := c.reauthorize(); refusal != nil {
			c.close(refusal, 0)
		}
	}
}

// reauthorize applies the latest argument of Reauthorize, and returns the reason to close c, or nil.
func (c *connection) reauthorize() *exception {
	for done := (*authorizer)(nil); done != c.server.authorizer.Load(); { // a newer call may have been faster
		done = c.server.authorizer.Load()
		access, err := (*done)(c.user, c.vhost.name)
		if err != nil {
			c.access.Store(new(Access))
			reason := fmt.Sprintf("access to vhost '%s' is revoked for user '%s'", c.vhost.name, c.user)
			return &exception{code: connectionForced, reason: reason, cause: err}
		}
		c.access.Store(&access)
	}
	return c.checkConsumers()
}

// recheckConsumers closes c if Access.Read has changed its answer for a running consumer.
func (c *connection) recheckConsumers() {
	err := recoverPanic(func() error {
		if refusal := c.checkConsumers(); refusal != nil {
			return refusal
		}
		return nil
	})
	if err != nil {
		c.close(exceptionOf(err), 0)
	}
}

// checkConsumers returns the reason to close c if it consumes a queue that it may not read, and otherwise nil.
func (c *connection) checkConsumers() *exception {
	c.access.rechecks.Add(1)
	for _, queue := range c.consumedQueues() {
		if err := c.permit(mayRead, c.vhost.queue(queue)); err != nil {
			return &exception{code: connectionForced, reason: reasonOf(err), cause: err}
		}
	}
	return nil
}

// consumedQueues returns the queues of all consumers, apart from those of direct reply-to.
func (c *connection) consumedQueues() (queues []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ch := range c.channels {
		for _, k := range ch.consumers {
			if !k.direct {
				queues = append(queues, k.queue)
			}
		}
	}
	return queues
}
