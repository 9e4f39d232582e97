package amqp

import "github.com/boursemq/bourse/internal/backend"

// A node of a cluster has a session with the other nodes, and a remote broker has one with its server. Exclusive queues end with that
// session, and the next one may begin before anybody has seen the broker unavailable. AMQP has no way to say that a queue is gone, so its
// connection is closed, as if its node had failed. The client then connects and declares again.

const lostQueuesReason = "the exclusive queues of this connection were lost with the broker's session"

// currentSession returns a number that changes when the exclusive queues are lost.
func (v *vhost) currentSession() uint64 { return backend.Tenure(backend.PartsOf(v.broker).Backend) }

// checkSession closes the connections that have lost exclusive queues since the last call, and returns the current session.
func (v *vhost) checkSession() uint64 {
	var lost map[string]*connection
	v.mu.Lock()
	current := v.currentSession()
	if current != v.session {
		v.session = current
		lost = v.owners
		v.owners = map[string]*connection{}
		clear(v.abandoned)
	}
	v.mu.Unlock()
	for _, c := range lost {
		c.closeForLostQueues()
	}
	return current
}

func (c *connection) closeForLostQueues() {
	c.close(&exception{code: connectionForced, reason: lostQueuesReason, cause: backend.ErrSessionLost}, 0)
}
