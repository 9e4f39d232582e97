package consumer

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
)

// Probe proposes a tick, which like a settlement needs no fsync of its own in a single process.
func (c *Consumer) Probe(ctx context.Context, overlay bool) error {
	if !c.env.Lookahead.Load() {
		if err := c.cluster.Need(ctx, engine.FeatureLookahead, "WorkOptions.AutoPrefetch"); err != nil {
			return err
		}
		c.env.Lookahead.Store(true)
	}
	_, err := c.side(overlay).log.Call(ctx, commandlog.LikeAnAck, machine.AppendTick)
	return err
}

// admitWindow returns the window that may be proposed, which is 0 unless all replicas know the command. The caller holds
// prefetchSender.sending.
func (c *Consumer) admitWindow(window int32) int32 {
	if window == 0 || !c.env.Lookahead.Load() {
		return 0
	}
	if window > c.prefetches.widest {
		c.prefetches.widest = window
		c.paceForWindow(window)
	}
	return window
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
