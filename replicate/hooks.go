package replicate

import (
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/jobhealth"
)

// A broker reaches these parts of its node through hooks, so that they need no exported names.

type directHandle = direct.Handle

// embedsNode is a Node, or a type that embeds one.
type embedsNode interface{ embedded() *Node }

func (n *Node) embedded() *Node { return n }

func init() {
	jobhealth.JoinCluster = func(e any, jobs *jobhealth.Monitor) {
		if n, ok := e.(embedsNode); ok {
			n.embedded().health.ShareJobProblems(jobs)
		}
	}
	clock.JoinCluster = func(e any, m *clock.Majority) {
		if n, ok := e.(embedsNode); ok {
			n.embedded().clocks.Attach(m)
			n.embedded().announce()
		}
	}
	diskhealth.OfNode = func(e any) *diskhealth.Meter {
		if n, ok := e.(embedsNode); ok {
			return n.embedded().disk
		}
		return nil
	}
}
