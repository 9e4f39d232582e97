package bourse

import "github.com/boursemq/bourse/engine"

// scarce reports whether publishes get ErrDiskFull now.
func (s *shard) scarce() bool {
	if log, ok := s.log.(*localShard); ok {
		return log.e.store.Scarce()
	}
	node, ok := s.b.members.node.(engine.Limited)
	return ok && !s.inMemory && node.Scarce()
}

// degraded returns an ErrDiskFull while this node has no disk space to follow the cluster, and else nil.
func (m *membership) degraded() error {
	if node, ok := m.node.(engine.Limited); ok {
		return node.Degraded()
	}
	return nil
}
