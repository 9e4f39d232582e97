package server

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// placement returns this node, the leader of a queue, and the nodes that store it. All are zero if no node is nearer to the queue than
// another: every member stores it, it has shards, or it does not exist.
func (s *Server) placement(ctx context.Context, queue string) (node, leader uint64, nodes []uint64, _ error) {
	if queue == "" {
		return 0, 0, nil, nil
	}
	stats, err := s.backend.QueueStats(ctx, queue)
	if err != nil && !errors.Is(err, engine.ErrNotFound) {
		return 0, 0, nil, err
	}
	if len(stats.Nodes) == 0 {
		return 0, 0, nil, nil
	}
	if s.node.Load() == 0 { // only once, since Stats reads all queues
		all, err := s.backend.Stats(ctx)
		if err != nil {
			return 0, 0, nil, err
		}
		s.node.Store(all.Cluster.Node)
	}
	return s.node.Load(), stats.Leader, stats.Nodes, nil
}

// checkNear returns errElsewhere unless this node satisfies Near and NeedsLeader of the hello.
func (s *Server) checkNear(hello *protocol.Hello) error {
	ctx, cancel := s.backend.Briefly(s.ctx)
	defer cancel()
	node, leader, nodes, err := s.placement(ctx, hello.Near)
	if err != nil {
		return err
	}
	near := node == 0 || slices.Contains(nodes, node)
	if hello.NeedsLeader {
		near = node != 0 && node == leader
	}
	if !near {
		return errElsewhere
	}
	return nil
}

func (c *session) locate(ctx context.Context, a protocol.Queue) (protocol.Located, error) {
	node, leader, _, err := c.placement(ctx, a.Queue)
	if err != nil {
		return protocol.Located{}, err
	}
	underWay := a.Queue == "" && !c.awaitConfirmed() // a client asks for no queue just before it moves
	c.mu.Lock()
	defer c.mu.Unlock()
	calls := 0 // counts this call too; any other may be about to pin the session
	for _, r := range c.requests {
		if r.class == calling {
			calls++
		}
	}
	pinned := underWay || calls > 1 || len(c.consumers)+len(c.inboxes)+len(c.owned)+len(c.backups) > 0
	return protocol.Located{Node: node, Leader: leader, Pinned: pinned}, nil
}
