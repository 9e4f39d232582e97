package amqp

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
)

// quorumCheckInterval is how often Shutdown checks whether a node is still part of its cluster.
const quorumCheckInterval = 250 * time.Millisecond

// drainUnlessCutOff is drain, but closes the connection if its broker is a node that has lost its session in the cluster. Nothing is
// confirmed or settled there any more, and when all nodes stop together the majority does not come back. It reports whether it has done so.
func (c *connection) drainUnlessCutOff() (cut bool) {
	node, ok := backend.PartsOf(c.vhost.broker).Backend.(backend.Node)
	if !ok {
		c.drain()
		return false
	}
	ctx, drained := context.WithCancel(context.Background())
	result := make(chan bool)
	go func() { // ends with drain, and is waited for below
		for c.timers.pause(ctx, quorumCheckInterval) {
			if node.CutOff() {
				c.forceClose()
				result <- true
				return
			}
		}
		result <- false
	}()
	c.drain()
	drained()
	return <-result
}
