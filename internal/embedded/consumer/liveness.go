package consumer

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/jobs/suspect"
	"github.com/boursemq/bourse/internal/machine"
)

// A client that has lost its connection may have crashed, but its queues learn of that only when its lease ends. Until then its server must
// not act in its name as if it lived.

// mayHaveCrashed reports whether c serves a client that has no connection.
func (c *Consumer) mayHaveCrashed() bool {
	client, ok := c.listener.(suspect.Process)
	return ok && !client.Connected()
}

// ifAliveAfter calls f after wait, or later when the client of d is back. It uses a timer and not a goroutine, because a TestClock waits
// for its timers.
func (d suspectDelivery) ifAliveAfter(wait time.Duration, f func()) {
	d.consumer.env.Clock.AfterFunc(wait, func() {
		if !d.consumer.mayHaveCrashed() {
			f()
		} else if !d.Over() {
			d.ifAliveAfter(suspectRetry, f)
		}
	})
}

// confirmMiss tells the queue that the process of an overdue delivery is alive; see overdue.go in package machine.
func (c *Consumer) confirmMiss(t backend.Ticket) {
	d := suspectDelivery{c, t}
	d.ifAliveAfter(0, func() {
		_, _ = c.log.Call(c.session(), commandlog.LikeAnAck, d.command(machine.ConfirmMiss)) // after an error the delivery fails later
	})
}
