package server

import (
	"slices"

	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// A node that has had no majority since its start does not know whether its cluster can store the publishes of clients, so it refuses
// them. But that is when an operator most needs to ask it. So a client with protocol.FeatureOperator gets a limited session.

// operatorCalls are the calls of a limited session. None of them stores a message or attaches a consumer.
var operatorCalls = []string{
	protocol.Stats.Name, protocol.QueueStats.Name, protocol.CurrentStats.Name, protocol.Activity.Name, protocol.Consumers.Name,
	protocol.Topology.Name, protocol.Resolve.Name, protocol.Locate.Name, protocol.RenewToken.Name, protocol.ReportProblems.Name,
	protocol.RemoveNode.Name, protocol.CancelRemoval.Name, protocol.SetVoters.Name, protocol.Rebalance.Name, protocol.PauseMoves.Name,
	protocol.PlanRevival.Name, protocol.Revive.Name,
}

// servesOnlyOperator reports whether a hello gets a limited session.
func (s *Server) servesOnlyOperator(hello *protocol.Hello) bool {
	if !slices.Contains(hello.Features, protocol.FeatureOperator) || hello.NeedsReady || s.maxBodyBytes.Load() != 0 {
		return false
	}
	h := s.backend.Health()
	return h.Live && !h.Ready
}

// checkLimits refuses a request that the client of a limited session has promised not to send.
func (c *session) checkLimits(request string) error {
	if c.limited && !slices.Contains(operatorCalls, request) {
		return link.Violation("an operator's session has no request %.64q", request)
	}
	return nil
}
