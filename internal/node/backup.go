package node

import (
	"cmp"
	"context"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/local"
)

func (n *Node) Backup(ctx context.Context, w io.Writer) error {
	return n.onFiles("back up", func(e *local.Engine) error { return e.Backup(ctx, w) })
}

func (n *Node) Compact(ctx context.Context) error {
	return n.onFiles("compact", func(e *local.Engine) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return e.Compact(ctx)
	})
}

// onFiles runs a job that only the local engine supports.
func (n *Node) onFiles(verb string, job func(*local.Engine) error) error {
	e := n.Mode.Files()
	if e == nil {
		return engine.Invalid("Options.Engine", "is a cluster or another engine than the local one, so this call cannot %s its data", verb)
	}
	if err := n.CheckOpen(); err != nil {
		return err
	}
	if err := job(e); err != nil {
		return cmp.Or(n.CheckOpen(), err) // if the node has closed meanwhile, that is the cause
	}
	return nil
}
