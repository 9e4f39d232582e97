package safety

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Cluster is what one node knows about its cluster at one moment. The methods do not modify it.
type Cluster struct {
	Table  *membership.Table
	Layout *layout.Layout // nil if every member stores every queue
	Nodes  map[uint64]Node
	Links  Links
	Names  engine.NodeNames
}

// Node is what is known about a member beyond the table.
type Node struct {
	State        engine.MemberState
	MayBeUp      bool          // it exchanges Raft messages, or was not tried yet
	LastContact  time.Duration // as in engine.MemberStats
	TableVersion uint64        // the newest that it has announced
}

// running reports whether a member stores entries now, or is about to.
func (c Cluster) running(node uint64) bool {
	state := c.Nodes[node].State
	return state == engine.MemberUp || state == engine.MemberCatchingUp
}

// mayVote reports whether the table allows for a member to vote in some of the Raft groups that follow its role.
func mayVote(m membership.Member) bool { return m.Role != membership.Spare || m.Demoting }

// members returns the ids of the members that meet a condition.
func (c Cluster) members(is func(membership.Member) bool) (nodes []uint64) {
	for _, m := range c.Table.Members {
		if is(m) {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// maxListedNodes keeps a text within the limit of a problem.
const maxListedNodes = 4

// describe says what is the matter with some members, as in "node a is down, node b has reserved a stop".
func (c Cluster) describe(nodes []uint64) string {
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	var all []string
	for _, node := range nodes[:min(len(nodes), maxListedNodes)] {
		all = append(all, fmt.Sprintf("node %s %s", c.Names.Of(node), c.condition(node)))
	}
	if more := len(nodes) - maxListedNodes; more > 0 {
		all = append(all, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(all, ", ")
}

func (c Cluster) condition(node uint64) string {
	m, member := c.Table.Member(node)
	switch state := c.Nodes[node].State; {
	case !member:
		return "was removed"
	case state != engine.MemberUp:
		return "is " + strings.ReplaceAll(string(state), "_", " ")
	case c.Table.HoldsStop(node):
		return "has reserved a stop"
	case m.Stop.Waits():
		return "has asked to stop before"
	case m.Newcomer:
		return "is rebuilding its data"
	}
	return "has not answered yet"
}

func counted(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// queuesOf names the queues of some groups.
func queuesOf(groups []layout.Wanted) string {
	total := 0
	example := groups[0].Need
	for _, g := range groups {
		total += g.Need.Queues
		if g.Need.Queues > 0 && g.Need.Group > example.Group { // the parking queue comes first, and is the least telling
			example = g.Need
		}
	}
	return queuesLike(example, total)
}

func queuesLike(example logapi.Need, total int) string {
	if total <= 1 {
		return fmt.Sprintf("the queue %+.40q", example.Queue)
	}
	return fmt.Sprintf("the queue %+.40q and %d more", example.Queue, total-1)
}
