package server

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/remote/internal/protocol"
)

// placement returns this node, the leader of a queue, and the nodes that store it. All are zero if no node is nearer to the queue than
// another: every member stores it, it has shards, or it does not exist.
func (s *Server) placement(queue string) (node, leader uint64, nodes []uint64) {
	if queue == "" {
		return 0, 0, nil
	}
	stats, _ := s.backend.QueueStats(queue)
	if len(stats.Nodes) == 0 {
		return 0, 0, nil
	}
	if s.node.Load() == 0 { // only once, since Stats reads all queues
		s.node.Store(s.backend.Stats().Cluster.Node)
	}
	return s.node.Load(), stats.Leader, stats.Nodes
}

// isNear reports whether this node satisfies Near and NeedsLeader of the hello.
func (s *Server) isNear(hello *protocol.Hello) bool {
	node, leader, nodes := s.placement(hello.Near)
	if hello.NeedsLeader {
		return node != 0 && node == leader
	}
	return node == 0 || slices.Contains(nodes, node)
}

func (c *session) locate(_ context.Context, a protocol.Queue) (protocol.Located, error) {
	node, leader, _ := c.placement(a.Queue)
	c.mu.Lock()
	defer c.mu.Unlock()
	calls := 0 // counts this call too; any other may be about to pin the session
	for _, r := range c.requests {
		if r.class == calling {
			calls++
		}
	}
	pinned := calls > 1 || len(c.consumers)+len(c.inboxes)+len(c.owned)+len(c.backups) > 0
	return protocol.Located{Node: node, Leader: leader, Pinned: pinned}, nil
}
