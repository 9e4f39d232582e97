package membership

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/advice"
)

// Goal: in every state the advice of bourse cluster is accepted, costs no fault tolerance, and promises only what the coordinator does; and
// a removal is warned of exactly if the cluster survives no failure afterwards. Method: all combinations of roles and states.

var adviceRoles = []Member{
	{Role: Voter}, {Role: Spare}, {Role: Promoting}, {Role: Spare, Demoting: true}, {Role: Voter, Leaving: true},
	{Role: Removing, Leaving: true, Replaced: true},
}

// adviceCase is one state, as the coordinator and as an operator see it.
type adviceCase struct {
	table *Table
	seen  Statuses
	stats advice.Cluster
}

// newAdviceCase returns a cluster with one member for each of kinds, which is twice an index of adviceRoles, plus 1 if it is down.
func newAdviceCase(kinds []int, stats advice.Cluster, demotable bool) adviceCase {
	c := adviceCase{table: &Table{Version: 1, Voters: stats.Voters, Replicas: stats.Replicas}, seen: Statuses{}, stats: stats}
	for i, kind := range kinds {
		m, up := adviceRoles[kind/2], kind%2 == 0
		m.Node = uint64(i + 1)
		status := Status{Up: up, CaughtUp: up, Demotable: demotable}
		shown := engine.MemberStats{Node: m.Node, State: engine.MemberUp, Role: engine.RoleVoter, Stage: m.Stage(), Demotable: demotable}
		shown.Replicas = stats.Replicas
		if !up {
			status.DownFor = testTimeouts.Brief
			shown.State = engine.MemberDown
		}
		if m.Role != Voter {
			shown.Role = engine.RoleSpare
		}
		c.table.Members = append(c.table.Members, m)
		c.seen[m.Node] = status
		c.stats.Members = append(c.stats.Members, shown)
	}
	return c
}

// rest returns the table at which the coordinator comes to rest.
func (c adviceCase) rest(t *Table) *Table {
	for {
		next := t.Next(c.seen, nil, testTimeouts)
		if next == t {
			return t
		}
		t = next
	}
}

// tolerance returns how many more voters may fail. It is negative without a majority.
func (c adviceCase) tolerance(t *Table) int {
	voters := t.nodes(func(m Member) bool { return m.Role == Voter })
	return len(t.nodes(func(m Member) bool { return m.Role == Voter && c.seen[m.Node].Up })) - len(voters)/2 - 1
}

func (c adviceCase) busy() bool {
	return slices.ContainsFunc(c.table.Members, func(m Member) bool { return m.Stage() != "" })
}

// checkStep returns what is wrong with a step, or "".
func (c adviceCase) checkStep(step advice.Step) string {
	switch step.Action {
	case advice.Start:
		if len(step.Nodes) == 0 || slices.ContainsFunc(step.Nodes, func(node uint64) bool { return c.seen[node].Up }) {
			return "it starts no node, or one that runs"
		}
		return ""
	case advice.Remove:
		return c.checkRemoval(step)
	case advice.Wait:
		if step.Nodes == nil && c.table.Next(c.seen, nil, testTimeouts) == c.table && !c.busy() {
			return "it waits for nothing"
		}
	case advice.ResumeMoves:
		if !c.stats.MovesPaused {
			return "moves are not paused"
		}
	case advice.Add, advice.SetVoters:
	}
	if c.tolerance(c.table) < 0 || c.stats.Voters == 0 {
		return "it needs a majority, and members that can change"
	}
	return ""
}

func (c adviceCase) checkRemoval(step advice.Step) string {
	needed := max(c.stats.Voters, c.stats.Replicas, c.stats.MostReplicas)
	if c.busy() || c.stats.Voters == 0 || len(c.stats.Stopped) > 0 || c.tolerance(c.table) < 0 || len(c.table.Members)-step.Count < needed {
		return "it removes a node at the wrong time"
	}
	for first := range len(step.Nodes) - step.Count + 1 {
		after := c.table
		for _, node := range step.Nodes[first : first+step.Count] {
			var err error
			after, err = after.Remove(node, c.seen)
			if err != nil {
				return err.Error()
			}
		}
		if c.tolerance(c.rest(after)) < min(c.tolerance(c.rest(c.table)), (c.table.Voters-1)/2) {
			return "it lowers the fault tolerance"
		}
	}
	return ""
}

func (c adviceCase) check() string {
	steps := c.stats.Advice()
	if step, ok := c.stats.VotersStep(); ok {
		steps = append(steps, step)
	} else if c.stats.Voters != 0 && c.tolerance(c.table) >= 0 && !c.busy() && len(c.table.nodes(Member.stays)) != c.table.Voters {
		return "nothing is said about the number of voters"
	}
	for _, step := range steps {
		if why := c.checkStep(step); why != "" {
			return fmt.Sprintf("%q: %s", step.Text, why)
		}
	}
	if c.stats.Voters == 0 || c.busy() || c.tolerance(c.table) < 0 || len(c.table.nodes(Member.stays)) > c.table.Voters {
		return ""
	}
	for _, m := range c.table.Members {
		if !c.seen[m.Node].Up && !slices.ContainsFunc(steps, func(s advice.Step) bool { return slices.Contains(s.Nodes, m.Node) }) {
			return fmt.Sprintf("nothing is said about node %d", m.Node)
		}
		after, err := c.table.Remove(m.Node, c.seen)
		warning := c.stats.RemovalWarning(m.Node)
		if err == nil && (c.tolerance(c.rest(after)) < 1) != strings.Contains(warning, fmt.Sprint("without node ", m.Node)) {
			return fmt.Sprintf("the warning for node %d is %q", m.Node, warning)
		}
	}
	return ""
}

func TestAdviceIsNeverRefusedOrHarmful(t *testing.T) {
	settings := []advice.Cluster{{}, {Replicas: 3, MovesPaused: true}, {Replicas: 1, MostReplicas: 3}, {Replicas: 3, Stopped: []string{"q"}}}
	most := min(4+*seeds/100, 7)
	failed := map[string]bool{}
	var extend func(kinds []int)
	extend = func(kinds []int) {
		for _, stats := range settings {
			for _, stats.Voters = range []int{0, 1, 2, 3, 5} {
				if stats.Voters == 0 && stats.Replicas != 0 { // fixed members store every queue
					continue
				}
				for _, demotable := range []bool{false, true} {
					if why := newAdviceCase(kinds, stats, demotable).check(); why != "" && !failed[why] {
						failed[why] = true
						t.Errorf("%s\nwith the members %v, demotable: %v, and %+v", why, kinds, demotable, stats)
					}
				}
			}
		}
		for kind := kinds[len(kinds)-1]; kind < 2*len(adviceRoles) && len(kinds) < most; kind++ {
			extend(append(slices.Clip(kinds), kind))
		}
	}
	extend([]int{0})
	extend([]int{1})
}
