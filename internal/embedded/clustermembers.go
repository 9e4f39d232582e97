package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

func (n *Node) RemoveNode(ctx context.Context, node uint64) error {
	return n.resize(func(e engine.Resizer) error { return e.Remove(ctx, node) })
}

func (n *Node) SetVoters(ctx context.Context, voters int) error {
	return n.resize(func(e engine.Resizer) error { return e.SetVoters(ctx, voters) })
}

// resize does not wait for a session, since the engine keeps the members outside of the broker's logs.
func (n *Node) resize(change func(engine.Resizer) error) error {
	e, ok := n.engine.(engine.Resizer)
	if !ok {
		return engine.Invalid("Options.Engine", "is not a cluster whose members can change; that needs replicate.Config.Join")
	}
	if err := n.CheckOpen(); err != nil {
		return err
	}
	return change(e)
}

func (n *Node) Rebalance(ctx context.Context, replicas int) error {
	if replicas != 1 && replicas != 3 && replicas != 5 {
		return engine.Invalid("replicas", "is %d, want 1, 3 or 5", replicas)
	}
	return n.place(ctx, "Broker.Rebalance", func(e engine.Placer) error { return e.Rebalance(ctx, replicas) })
}

func (n *Node) PauseMoves(ctx context.Context, paused bool) error {
	return n.place(ctx, "Broker.PauseMoves", func(e engine.Placer) error { return e.PauseMoves(ctx, paused) })
}

func (n *Node) place(ctx context.Context, call string, change func(engine.Placer) error) error {
	e, ok := n.engine.(engine.Placer)
	if !ok {
		return engine.Invalid("Options.Engine", "is not a cluster that places replicas; that needs replicate.Config.Join")
	}
	if err := n.CheckOpen(); err != nil {
		return err
	}
	if err := n.Mode.Need(ctx, engine.FeaturePlacement, call); err != nil {
		return err
	}
	return change(e)
}
