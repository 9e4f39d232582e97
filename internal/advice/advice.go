// Package advice tells an operator what to do about the members of a cluster, and warns of changes that cost its fault tolerance. The CLI
// and the HTTP API show the results.
//
// Each result is a pure function of the statistics. The cluster refuses no step that Advice returns, and none lowers the number of failures
// that it survives. A test in replicate/internal/membership checks that against the rules of the cluster, for every combination of roles
// and states.
//
// # Files
//
//   - advice.go: the state of a cluster, and the next steps
//   - warning.go: warnings before a removal, or a lower number of voters
package advice

import (
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
)

// Cluster has the fields of bourse.ClusterStats that advice depends on.
type Cluster struct {
	Members                        []engine.MemberStats
	Voters, Replicas, MostReplicas int
	MovesPaused                    bool
	Stopped                        []string
}

// Action is what a step asks of the operator.
type Action int

// The actions.
const (
	Wait        Action = iota // the cluster acts by itself
	Start                     // the members in Step.Nodes, or repair those that are refused
	Add                       // Step.Count new nodes
	Remove                    // any Step.Count of Step.Nodes
	SetVoters                 // to Step.Count
	ResumeMoves               // which are paused
)

// Step is one piece of advice.
type Step struct {
	Action Action
	Nodes  []uint64
	Count  int
	Text   string
}

type member = engine.MemberStats

func isVoter(m member) bool  { return m.Role != engine.RoleSpare }
func isAbsent(m member) bool { return m.State == engine.MemberDown || m.State == engine.MemberRefused }
func isDown(m member) bool   { return m.State == engine.MemberDown }
func stays(m member) bool    { return m.Stage != engine.StageLeaving && m.Stage != engine.StageRemoving }

// willVote reports whether a member is a voter once the running changes have ended.
func willVote(m member) bool { return stays(m) && (isVoter(m) || m.Stage == engine.StagePromoting) }

// runs reports whether a member would count towards a majority.
func runs(m member) bool {
	return m.State == engine.MemberUp || m.State == engine.MemberCatchingUp || m.State == engine.MemberLeaving
}

// nodes returns the members for which all conditions hold.
func (c Cluster) nodes(conditions ...func(member) bool) (all []uint64) {
	for _, m := range c.Members {
		if !slices.ContainsFunc(conditions, func(holds func(member) bool) bool { return !holds(m) }) {
			all = append(all, m.Node)
		}
	}
	return all
}

func not(condition func(member) bool) func(member) bool {
	return func(m member) bool { return !condition(m) }
}

func (c Cluster) changing() []uint64 { return c.nodes(func(m member) bool { return m.Stage != "" }) }

// HasMajority reports whether a majority of the voters runs.
func (c Cluster) HasMajority() bool { return 2*len(c.nodes(isVoter, runs)) > len(c.nodes(isVoter)) }

// canSpare reports whether enough nodes stay for the voters and the replicas if so many more are removed.
func (c Cluster) canSpare(count int) bool {
	return len(c.nodes(stays))-count >= max(c.Voters, c.Replicas, c.MostReplicas)
}

// named returns "node a", or "nodes a, b".
func (c Cluster) named(nodes []uint64) string {
	if len(nodes) == 1 {
		return "node " + engine.NamesOf(c.Members).Of(nodes[0])
	}
	return "nodes " + engine.NamesOf(c.Members).List(nodes)
}

func counted(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// Summary compares the voters with the wanted number, and adds the text of VotersStep. The members must not be fixed.
func (c Cluster) Summary() string {
	voters := len(c.nodes(isVoter))
	text := fmt.Sprintf("%s and %s; %d wanted", counted(voters, "voter"), counted(len(c.Members)-voters, "spare"), c.Voters)
	if step, ok := c.VotersStep(); ok {
		text += ": " + step.Text
	}
	return text
}

// VotersStep returns what brings the voters to the wanted number. ok is false if there is nothing to do, or nothing can be done now.
func (c Cluster) VotersStep() (_ Step, ok bool) {
	staying, voters := len(c.nodes(stays)), len(c.nodes(willVote))
	switch {
	case c.Voters == 0 || !c.HasMajority():
		return Step{}, false
	case staying < c.Voters:
		return Step{Action: Add, Count: c.Voters - staying, Text: "start " + counted(c.Voters-staying, "more node")}, true
	case voters < c.Voters && len(c.nodes(stays, runs, not(willVote))) > 0:
		return Step{Action: Wait, Text: "a spare is promoted when it has caught up"}, true
	case voters < c.Voters:
		spares := c.nodes(stays, not(willVote))
		text := "no spare can be promoted: bring back " + c.named(spares) + ", or start a new node"
		return Step{Action: Start, Nodes: spares, Text: text}, true
	case voters > c.Voters:
		return c.surplusStep(voters - c.Voters), true
	case c.Voters == 2 && staying == 2:
		return Step{Action: Add, Count: 1, Text: "two voters survive no failure, so start 1 more node, and then set 3 voters"}, true
	case c.Voters == 2 && len(c.nodes(stays, runs)) > 2:
		return Step{Action: SetVoters, Count: 3, Text: "two voters survive no failure, so run bourse cluster voters 3"}, true
	}
	return Step{}, false
}

func (c Cluster) surplusStep(surplus int) Step {
	demotable := func(m member) bool { return m.Demotable }
	if stuck := c.nodes(willVote, not(runs), func(m member) bool { return !m.Demotable || !isAbsent(m) }); len(stuck) > 0 {
		return Step{Action: Start, Nodes: stuck, Text: "the surplus stays while " + c.named(stuck) + " cannot vote"}
	}
	if len(c.nodes(willVote, demotable)) > 0 {
		return Step{Action: Wait, Text: "the cluster demotes " + counted(surplus, "voter") + " by itself"}
	}
	if changing := c.changing(); len(changing) > 0 {
		return Step{Action: Wait, Nodes: changing, Text: "wait for the change of " + c.named(changing)}
	}
	if !c.canSpare(surplus) || len(c.Stopped) > 0 || len(c.nodes(not(runs))) > 0 {
		return Step{Action: Wait, Nodes: c.nodes(willVote), Text: "no voter can become a spare, and none should be removed now"}
	}
	text := "no voter can become a spare, so remove " + counted(surplus, "voter") + " with bourse cluster remove"
	return Step{Action: Remove, Nodes: c.nodes(willVote), Count: surplus, Text: text}
}

const needsMajority = "The members cannot change until a majority of the voters is up"

// Advice returns what to do about members that are down and about paused moves, most urgent first. VotersStep is not among the steps.
func (c Cluster) Advice() (steps []Step) {
	if !c.HasMajority() {
		// A refused node runs already, and its problem has the remedy. It may be a restored cluster that old data must not replace.
		if absent := c.nodes(isVoter, isDown); len(absent) > 0 {
			text := "start " + c.named(absent) + " with the old data. " + needsMajority
			if c.Voters != 0 { // fixed members have another way, which their problems name
				text += ". If the data of a majority is lost for good, use bourse-node recover"
			}
			steps = append(steps, Step{Action: Start, Nodes: absent, Text: text})
		}
		return steps
	}
	if step, ok := c.absentStep(); ok {
		steps = append(steps, step)
	}
	held := c.nodes(func(m member) bool { return m.Replicas > 0 && (!stays(m) || isAbsent(m)) })
	if c.MovesPaused && len(held) > 0 {
		text := "the replicas of " + c.named(held) + " cannot move or be rebuilt until bourse cluster moves resume"
		steps = append(steps, Step{Action: ResumeMoves, Text: text})
	}
	return steps
}

func (c Cluster) absentStep() (_ Step, ok bool) {
	holding := c.nodes(isAbsent, func(m member) bool { return m.Replicas > 0 })
	if len(c.Stopped) > 0 && len(holding) > 0 {
		text := fmt.Sprintf("%s, for %s. A removal would wait for that too. If that data is lost, revive or delete the queues",
			c.bringBack(holding, " with the old data"), logapi.ListQueues(c.Stopped))
		return Step{Action: Start, Nodes: holding, Text: text}, true
	}
	absent := c.nodes(isAbsent, stays)
	if len(absent) == 0 {
		return Step{}, false
	}
	start := c.bringBack(absent, "")
	switch {
	case c.Voters == 0 || len(c.changing()) > 0 || len(c.Stopped) > 0:
		return Step{Action: Start, Nodes: absent, Text: start}, true
	case !c.canSpare(1):
		return Step{Action: Add, Nodes: absent, Count: 1, Text: start + ". For a node that is lost for good, add a new one"}, true
	}
	text := start + ". Remove a node that is lost for good with bourse cluster remove"
	return Step{Action: Remove, Nodes: absent, Count: 1, Text: text}, true
}

// bringBack says what to do about absent members. A refused one runs already. how follows the names of those that are to be started.
func (c Cluster) bringBack(absent []uint64, how string) string {
	among := func(m member) bool { return slices.Contains(absent, m.Node) }
	var parts []string
	if down := c.nodes(among, isDown); len(down) > 0 {
		parts = append(parts, "start "+c.named(down)+how)
	}
	if refused := c.nodes(among, not(isDown)); len(refused) > 0 {
		parts = append(parts, "correct what the problems say about the refused "+c.named(refused))
	}
	return strings.Join(parts, ", and ")
}
