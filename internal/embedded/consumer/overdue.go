package consumer

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/suspect"
)

// confirmMissAfter tells the queue that the process of an overdue delivery is alive; see overdue.go in package machine. For a client
// without a connection it waits until that is back. It uses a timer and not a goroutine, because a TestClock waits for its timers.
func (c *Consumer) confirmMissAfter(wait time.Duration, t backend.Ticket) {
	d := suspectDelivery{c, t}
	c.env.Clock.AfterFunc(wait, func() {
		if client, ok := c.listener.(suspect.Process); !ok || client.Connected() {
			_, _ = c.log.Call(c.session(), commandlog.LikeAnAck, d.command(machine.ConfirmMiss)) // after an error the delivery fails later
		} else if !d.Over() {
			c.confirmMissAfter(suspectRetry, t)
		}
	})
}
