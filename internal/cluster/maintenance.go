package cluster

import (
	"context"
	"io"

	"github.com/boursemq/bourse/engine"
)

func (*leaderOnly) Backup(context.Context, io.Writer) error { return unsupported("back up") }

func (*leaderOnly) Compact(context.Context) error { return unsupported("compact") }

func unsupported(verb string) error {
	return engine.Invalid("Options.Engine", "cannot %s its data: use the local engine, or a current release of package replicate", verb)
}

func (m *membership) Compact(ctx context.Context) error {
	node, ok := m.node.(engine.Compactor)
	if !ok {
		return m.leaderOnly.Compact(ctx)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return node.Compact(m.env.Guard.Shield(ctx))
}
