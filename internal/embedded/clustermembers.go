package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/direct"
)

func (b *Broker) RemoveNode(ctx context.Context, node uint64) error {
	return b.resize(func(e direct.ClusterNode) error { return e.Remove(ctx, node) })
}

func (b *Broker) CancelRemoval(ctx context.Context, node uint64) error {
	return b.resize(func(e direct.ClusterNode) error { return e.CancelRemoval(ctx, node) })
}

func (b *Broker) SetVoters(ctx context.Context, voters int) error {
	return b.resize(func(e direct.ClusterNode) error { return e.SetVoters(ctx, voters) })
}

// resize changes the members of the cluster. It does not wait for a session, since the engine keeps its members outside the broker's logs.
func (b *Broker) resize(change func(direct.ClusterNode) error) error {
	e := b.Replicas.Node
	if e == nil {
		return engine.Invalid("Options.Engine", "is not a cluster whose members can change; that needs replicate.Config.Join")
	}
	if err := b.CheckOpen(); err != nil {
		return err
	}
	return change(e)
}

func (b *Broker) Rebalance(ctx context.Context, replicas int) error {
	if replicas != 1 && replicas != 3 && replicas != 5 {
		return engine.Invalid("replicas", "is %d, want 1, 3 or 5", replicas)
	}
	return b.place(ctx, func(e direct.ClusterNode) error { return e.Rebalance(ctx, replicas) })
}

func (b *Broker) PauseMoves(ctx context.Context, paused bool) error {
	return b.place(ctx, func(e direct.ClusterNode) error { return e.PauseMoves(ctx, paused) })
}

func (b *Broker) place(ctx context.Context, change func(direct.ClusterNode) error) error {
	e := b.Replicas.Node
	if e == nil {
		return engine.Invalid("Options.Engine", "is not a cluster that places replicas; that needs replicate.Config.Join")
	}
	if err := b.CheckOpen(); err != nil {
		return err
	}
	if err := b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx)); err != nil {
		return err
	}
	return change(e)
}
