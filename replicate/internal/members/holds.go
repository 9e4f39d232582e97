package members

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// describeHolds names the queues that keep a member from being removed.
func (c *Coordinator) describeHolds(table *membership.Table, node uint64, seen membership.Statuses) membership.Holding {
	current := c.env.Cluster.Layout()
	var stored, stopped []uint64
	for _, g := range current.All() {
		if !slices.ContainsFunc(g.Occupied(), func(s layout.Slot) bool { return s.Node == node && s.Live(table) }) {
			continue
		}
		stored = append(stored, g.ID)
		if !g.HasMajority(table, func(node uint64) bool { return seen[node].Up }) {
			stopped = append(stopped, g.ID)
		}
	}
	queues := c.queues()
	return membership.Holding{
		Queues: queues.QueuesIn(stored), Stopped: queues.QueuesIn(stopped), MovesPaused: current != nil && current.Paused,
	}
}

// queues returns the machine of the metadata group, or a stand-in that knows no queue.
func (c *Coordinator) queues() logapi.QueueLister {
	if first := c.env.Groups.Hosted(1); first != nil {
		return first.Machine()
	}
	return noQueues{}
}

type noQueues struct{}

func (noQueues) QueuesIn([]uint64) []string { return nil }
func (noQueues) QueuesAbove(int) []string   { return nil }
