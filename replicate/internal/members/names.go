package members

import (
	"errors"
	"fmt"

	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// errMakingRoom is the answer to a node that replaces a member of a full cluster.
var errMakingRoom = errors.New("the cluster has as many nodes as it can have, so it first removes the member of that name")

// admit returns the table that admits an empty node, by its name if the cluster has that feature.
func (a *Admitter) admit(table *membership.Table, c transport.Call) (*membership.Table, error) {
	if a.env.Cluster.NamedNodes() {
		applicant := membership.Applicant{Node: c.Node, Address: c.Address, Naming: c.Naming}
		return table.AdmitNamed(applicant, a.env.Statuses(), a.env.Timing.Lease())
	}
	// A new cluster has the names of its founders a moment before it has the feature.
	if other, taken := table.Namesake(c.Node, c.Naming); taken && a.env.Statuses()[other.Node].DownFor == 0 {
		return nil, fmt.Errorf("the name %s belongs to a running member, at %q", other.NodeName, other.Address)
	}
	if c.Named {
		a.env.Transport.Warn("a new node replaces no member by its name, since the cluster has not started the feature named_nodes",
			"node", a.env.Cluster.Name(c.Node))
	}
	return table.Admit(c.Node, c.Address)
}

// nextByName is Table.NextByName once the cluster has that feature.
func (c *Coordinator) nextByName(table *membership.Table, seen membership.Statuses) *membership.Table {
	if !c.env.Cluster.NamedNodes() {
		return table
	}
	return table.NextByName(seen, c.env.Timing.Lease())
}

// nameWatch reports the problem that this node is a member with the Config.Name of another member.
type nameWatch struct {
	raised bool
}

// follow raises or clears the problem. Only one goroutine may call it.
func (w *nameWatch) follow(env *TablesEnv) {
	table, own := env.Cluster.Table(), env.Cluster.OwnNaming()
	if table == nil {
		return
	}
	m, member := table.Member(env.NodeID)
	other, taken := table.Namesake(env.NodeID, own)
	clashes := member && taken && !m.Named && m.NodeName == own.NodeName
	if clashes {
		env.Problems.Raise(problems.DuplicateNode, env.NodeID, fmt.Sprintf("node %s has the Config.Name of node %s at %q, which had it "+
			"first. Both keep working, but only that node is replaced by its name. Give one of them another name, or remove it",
			env.Cluster.Name(env.NodeID), env.Cluster.Name(other.Node), other.Address))
	} else if w.raised { // others raise this kind too
		env.Problems.Clear(problems.DuplicateNode, env.NodeID)
	}
	w.raised = clashes
}
