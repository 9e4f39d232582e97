package embedded

import (
	"cmp"
	"context"
	"io"
)

func (n *Node) Backup(ctx context.Context, w io.Writer) error {
	return n.maintain(func() error { return n.Mode.Backup(ctx, w) })
}

func (n *Node) Compact(ctx context.Context) error {
	return n.maintain(func() error { return n.Mode.Compact(ctx) })
}

// maintain runs a job on the files of the engine.
func (n *Node) maintain(job func() error) error {
	if err := n.CheckOpen(); err != nil {
		return err
	}
	if err := job(); err != nil {
		return cmp.Or(n.CheckOpen(), err) // if the node has closed meanwhile, that is the cause
	}
	return nil
}
