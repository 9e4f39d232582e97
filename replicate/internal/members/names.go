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

// admit returns the table that admits an empty node.
func (a *Admitter) admit(table *membership.Table, c transport.Call) (*membership.Table, error) {
	applicant := membership.Applicant{Node: c.Node, Address: c.Address, Naming: c.Naming}
	return table.AdmitNamed(applicant, a.env.Statuses(), a.env.Timing.Lease())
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
