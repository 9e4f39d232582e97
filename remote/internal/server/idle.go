package server

import "github.com/boursemq/bourse/remote/internal/protocol"

// reportIdle tells the client which of its consumers have no unacked deliveries any more, so that those can stop without their server. It
// runs for each ping. The consumers of a pool are left out, since they get their state after each change.
func (c *session) reportIdle() {
	for _, d := range c.listConsumers(false) {
		delivered := d.lastTag[0].Load() + d.lastTag[1].Load()
		if d.credit || delivered == d.idleAt || d.unacked() > 0 {
			continue
		}
		d.idleAt = delivered
		d.sendState(&protocol.State{Epoch: d.state.Epoch, Answered: true})
	}
}

func (d *consumer) unacked() (n int) {
	for i := range 1 + side(d.hasOverlay.Load()) {
		b, _ := d.Backlog(i == 1)
		n += b.Unacked
	}
	return n
}
