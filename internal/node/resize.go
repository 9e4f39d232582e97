package node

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
