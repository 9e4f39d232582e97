package members

import (
	"context"
	"errors"
	"fmt"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// ErrCancelled is replicate.ErrRemovalCancelled.
var ErrCancelled = errors.New("the removal was cancelled")

// CancelRemoval keeps a member that is leaving, as replicate.Node.CancelRemoval describes.
func (c *Coordinator) CancelRemoval(ctx context.Context, node uint64) error {
	err := c.Resize(ctx, 0, func(table *membership.Table) (*membership.Table, error) { return table.CancelRemoval(node) })
	_, member := c.env.Cluster.Members()[node]
	switch {
	case errors.Is(err, membership.ErrUnknown):
		return fmt.Errorf("%w: the cluster has no member %d", bourse.ErrNotFound, node)
	case !errors.Is(err, membership.ErrFinal):
		return err
	case member && !c.env.Cluster.Removed():
		return fmt.Errorf("%w: node %s is being taken out of its Raft groups. When it is gone, start it again, and it joins "+
			"as a new node", engine.ErrRemovalFinal, c.env.Cluster.Name(node))
	}
	return fmt.Errorf("%w: node %s is removed already. Start it again, and it joins as a new node",
		engine.ErrRemovalFinal, c.env.Cluster.Name(node))
}
