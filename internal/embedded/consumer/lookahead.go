package consumer

import (
	"context"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
)

// Probe proposes a tick, which like a settlement needs no fsync of its own in a single process.
func (c *Consumer) Probe(ctx context.Context, overlay bool) error {
	_, err := c.side(overlay).log.Call(ctx, commandlog.LikeAnAck, machine.AppendTick)
	return err
}

// admitWindow prepares for a window that is about to be proposed. The caller holds prefetchSender.sending.
func (c *Consumer) admitWindow(window int32) {
	if window > c.prefetches.widest {
		c.prefetches.widest = window
		c.paceForWindow(window)
	}
}

// paceForWindow counts the widest window of c like a prefetch, since one command may have to fill or requeue it.
func (c *Consumer) paceForWindow(window int32) {
	s := c.set
	s.state.Lock()
	if s.byID[c.id] == c {
		s.totalPrefetch += int(window - c.inSet.window)
		c.inSet.window = window
	}
	s.state.Unlock()
	if !s.state.IsProxy() { // the machines of a cluster have been paced since the attach
		s.replica.PaceFor(context.Background(), window)
	}
}
