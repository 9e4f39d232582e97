package commandlog

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// AwaitCurrent returns when the replica has applied all commands that were confirmed before the call, at any node. It proposes nothing.
func (l *Log) AwaitCurrent(ctx context.Context) error {
	if f, ok := l.engine.(engine.Follower); ok && l.cluster.AnyNode() {
		return l.OrGone(l.cluster.UnlessDiskFull(l.env.Guard.Shield(ctx), f.CatchUp))
	}
	return nil
}

// CatchUp proposes a tick and waits for it. The replica has then applied all commands that were committed before the call. If only leaders
// may propose, a follower cannot do that, and returns nil at once.
func (l *Log) CatchUp(ctx context.Context) error {
	_, _, err := l.CallUnlessStalled(ctx, Lazily, machine.AppendTick)
	if errors.Is(err, engine.ErrNotLeader) {
		return nil
	}
	return err
}
