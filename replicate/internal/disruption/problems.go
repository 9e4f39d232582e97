package disruption

import (
	"cmp"
	"fmt"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// needsInterval is how long a problemWatch keeps the needs of the groups, since listing them reads all queues.
const needsInterval = 2 * time.Second

// problemWatch raises and clears under_replicated, single_copy, too_few_nodes, too_few_groups and newcomer_waits. Only Guard.Run uses it.
type problemWatch struct {
	g     *Guard
	began time.Time
	grace time.Duration // so that a lost ping or an election raises nothing

	since   map[problems.Key]time.Time // of the states that held in the last round
	excuses health.Excuses
	needs   []logapi.Need
	needsAt time.Time
}

// finding is a state that becomes a problem once it has lasted for some time.
type finding struct {
	text  string
	grace time.Duration
}

func (w *problemWatch) round(now time.Time) {
	list, since := w.g.env.Problems, map[problems.Key]time.Time{}
	for key, f := range w.findings(now) {
		since[key] = cmp.Or(w.since[key], now)
		if now.Sub(since[key]) >= f.grace {
			list.Raise(key.Kind, key.Node, f.text)
		} else {
			list.Clear(key.Kind, key.Node)
		}
	}
	for key := range w.since {
		if _, holds := since[key]; !holds {
			list.Clear(key.Kind, key.Node)
		}
	}
	w.since = since
}

func (w *problemWatch) findings(now time.Time) map[problems.Key]finding {
	env, all := &w.g.env, map[problems.Key]finding{}
	add := func(kind problems.Kind, node uint64, text string, grace time.Duration) {
		if text != "" {
			all[problems.Key{Kind: kind, Node: node}] = finding{text: text, grace: grace}
		}
	}
	if env.Cluster.Seeker() != nil || env.Cluster.Removed() || env.Cluster.Held() != "" {
		return nil
	}
	r, table := env.Health.Report(), env.Cluster.Table()
	voter, text := singleCopy(r)
	add(problems.SingleCopy, voter, text, w.grace)
	if table == nil {
		return all
	}
	if now.Sub(w.needsAt) >= needsInterval {
		w.needs = env.Groups.Needs()
		w.needsAt = now
	}
	s := w.g.safetyOf(r, table)
	add(problems.TooFewNodes, 0, s.TooFewNodes(w.needs), w.grace)
	add(problems.TooFewGroups, 0, s.TooFewGroups(w.needs), w.grace)
	excused := w.excuses.Update(env.Health.Census(now).All(), now)
	for node, text := range s.UnderReplicated(w.needs) {
		// Members never start at the same moment.
		if !excused[node] && (s.Nodes[node].LastContact >= 0 || now.Sub(w.began) >= timing.StartGrace) {
			add(problems.UnderReplicated, node, text, w.grace)
		}
	}
	if self, _ := table.Member(env.NodeID); self.Newcomer && r.NotReady == "" {
		duty, grace := s.Duty(env.NodeID, w.needs, env.ReplaceAfter), timing.StartGrace
		if duty.Stuck {
			grace = w.grace
		}
		if duty.Waits != "" {
			add(problems.NewcomerWaits, env.NodeID, duty.Waits+". It is not ready until then. "+duty.Remedy, grace)
		}
	}
	return all
}

// singleCopy describes the only voter of a cluster that wants several. The text is empty if there is no such voter.
func singleCopy(r logapi.Report) (voter uint64, text string) {
	var voters []uint64
	for _, m := range r.Members {
		if m.Role != engine.RoleSpare {
			voters = append(voters, m.Node)
		}
	}
	if r.Voters <= 1 || len(voters) != 1 {
		return 0, ""
	}
	remedy := "The other nodes vote as soon as they are up and have caught up"
	if missing := r.Voters - len(r.Members); missing > 0 {
		remedy = fmt.Sprintf("Start %d more with empty directories. To run one node for good: bourse cluster voters 1", missing)
	}
	return voters[0], fmt.Sprintf("node %s confirms on its own disk alone, although the cluster expects %d voters. If that disk fails, "+
		"confirmed messages are lost. %s", engine.NamesOf(r.Members).Of(voters[0]), r.Voters, remedy)
}
