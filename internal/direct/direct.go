// Package direct is what a node of a cluster offers its broker outside Raft. It is not part of package engine, since users have no need
// for it.
package direct

import "github.com/boursemq/bourse/engine"

// Node is the part of a node that serves Config.FastTransient of package replicate.
type Node struct {
	FastTransient bool
}

// Handle lets Of find the Node of the engine that embeds it.
type Handle struct{ node Node }

// NewHandle returns the handle for n.
func NewHandle(n Node) Handle { return Handle{node: n} }

func (h *Handle) directNode() Node { return h.node }

// Of returns the Node of e, or the zero value if e has none.
func Of(e engine.Engine) Node {
	if h, ok := e.(interface{ directNode() Node }); ok {
		return h.directNode()
	}
	return Node{}
}
