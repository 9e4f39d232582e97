package admin

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/advice"
	"github.com/boursemq/bourse/internal/logapi"
)

type clusterJSON struct {
	Clustered  bool          `json:"clustered"`
	Node       uint64        `json:"node,string,omitempty"`
	Leader     uint64        `json:"leader,string,omitempty"`
	Lag        uint64        `json:"lag"`
	Leaderless int           `json:"leaderless"`
	Nodes      []nodeJSON    `json:"nodes"`
	Busiest    []loadJSON    `json:"busiest"`
	Voters     int           `json:"voters"`
	Members    []memberJSON  `json:"members"`
	Problems   []problemJSON `json:"problems"`
	Health     healthJSON    `json:"health"`

	Replicas    int        `json:"replicas"`
	Moves       []moveJSON `json:"moves"`
	MovesPaused bool       `json:"moves_paused"`
	Stopped     []string   `json:"stopped"`

	ReplicasNote    string            `json:"replicas_note,omitempty"`
	MostReplicas    int               `json:"most_replicas,omitempty"`
	Advice          []string          `json:"advice,omitempty"`
	RemovalWarnings map[uint64]string `json:"removal_warnings,omitempty"` // by member
}

type nodeJSON struct {
	Node    uint64         `json:"node,string"`
	Name    string         `json:"name,omitempty"`
	Leads   int            `json:"leads"`
	Load    float64        `json:"load"`
	Session uint32         `json:"session"`
	Lease   apijson.Millis `json:"lease_ms"`
}

type loadJSON struct {
	Queue  string  `json:"queue"`
	Leader uint64  `json:"leader,string,omitempty"`
	Load   float64 `json:"load"`
	Lag    uint64  `json:"lag"`
}

// memberJSON describes a member of the cluster. It omits the figures that are unknown.
type memberJSON struct {
	Node        uint64             `json:"node,string"`
	Name        string             `json:"name,omitempty"`
	Address     string             `json:"address"`
	State       engine.MemberState `json:"state"`
	Role        engine.MemberRole  `json:"role,omitempty"`
	Change      string             `json:"change,omitempty"`
	Stop        engine.StopState   `json:"stop,omitempty"`
	LastContact *apijson.Millis    `json:"last_contact_ms,omitempty"`
	Lag         *int64             `json:"lag,omitempty"`
	DiskFree    *int64             `json:"disk_free,omitempty"`
	DiskTotal   *int64             `json:"disk_total,omitempty"`
	Features    []string           `json:"features"`
	Zone        string             `json:"zone,omitempty"`
	Replicas    *int               `json:"replicas,omitempty"` // nil if every member stores every queue

	Stage     engine.MemberStage `json:"stage,omitempty"`
	Demotable bool               `json:"demotable,omitempty"`
}

func clusterToJSON(c bourse.ClusterStats, h bourse.Health) *clusterJSON {
	j := &clusterJSON{
		Clustered: c.Node != 0, Node: c.Node, Leader: c.Leader, Lag: c.Lag, Leaderless: c.Leaderless, Voters: c.Voters, Nodes: []nodeJSON{},
		Busiest: []loadJSON{}, Members: []memberJSON{}, Problems: clusterProblems(&c), Health: healthJSON(h),
		Replicas: c.Replicas, Moves: movesToJSON(c.Moves), MovesPaused: c.MovesPaused, Stopped: append([]string{}, c.Stopped...),
	}
	j.ReplicasNote = replicasNote(c.Voters, c.Replicas)
	j.MostReplicas = c.MostReplicas
	j.RemovalWarnings = map[uint64]string{}
	if !h.SafeToStop && len(c.NeededBy) > 0 { // the probe itself is public, and names no queue
		j.Health.WhyNotSafe += "; that would stop " + logapi.ListQueues(c.NeededBy)
	}
	state := advice.Cluster{
		Members: c.Members, Voters: c.Voters, Replicas: c.Replicas, MostReplicas: c.MostReplicas, MovesPaused: c.MovesPaused,
		Stopped: c.Stopped,
	}
	for _, step := range state.Advice() {
		j.Advice = append(j.Advice, step.Text)
	}
	if _, due := state.VotersStep(); due {
		j.Advice = append(j.Advice, state.Summary())
	}
	for _, n := range c.Nodes {
		j.Nodes = append(j.Nodes, nodeJSON{n.Node, n.Name, n.Leads, n.Load, n.Session, apijson.Age(n.Lease)})
	}
	for _, q := range c.Busiest {
		j.Busiest = append(j.Busiest, loadJSON{q.Name, q.Leader, q.Load, q.Lag})
	}
	for _, m := range c.Members {
		member := memberJSON{
			Node: m.Node, Address: m.Address, State: m.State, Role: m.Role, Change: m.Change, Features: append([]string{}, m.Features...),
			Lag: unlessNegative(m.Lag), DiskFree: unlessNegative(m.DiskFree), DiskTotal: unlessNegative(m.DiskTotal), Zone: m.Zone,
			Name: m.Name, Stop: m.Stop, Stage: m.Stage, Demotable: m.Demotable,
		}
		if c.Replicas > 0 {
			member.Replicas = new(m.Replicas)
		}
		if m.LastContact >= 0 {
			member.LastContact = new(apijson.Age(m.LastContact))
		}
		if warning := state.RemovalWarning(m.Node); warning != "" {
			j.RemovalWarnings[m.Node] = warning
		}
		j.Members = append(j.Members, member)
	}
	return j
}

func unlessNegative(n int64) *int64 {
	if n < 0 {
		return nil
	}
	return &n
}

// clusterWarnings are the kinds of problem that need no immediate action. If they endanger the cluster, at_risk is reported too.
var clusterWarnings = []string{
	"unreachable", "rejoining", "broken_link", "newcomer_waits", "too_few_nodes", "too_few_groups", "disk_slow", "clock_skew", "old_release",
	"other_definitions",
}

// clusterProblems returns the problems worst first. A kind of a later release becomes "other", since the API lists its kinds.
// A problem between two nodes is reported for each of them with the same text, and is listed once.
func clusterProblems(c *bourse.ClusterStats) []problemJSON {
	list, kinds := []problemJSON{}, append(engine.ProblemKinds(), "other")
	names := engine.NamesOf(c.Members)
	for _, p := range c.Problems {
		j := problemJSON{Kind: p.Kind, Severity: "error", Text: p.Text, Node: p.Node, Reporter: p.Reporter}
		j.NodeName = names[p.Node]
		j.ReporterName = names[p.Reporter]
		if !slices.Contains(kinds, p.Kind) {
			j.Text = p.Kind + ": " + p.Text
			j.Kind = "other"
		}
		if slices.Contains(clusterWarnings, j.Kind) {
			j.Severity = "warning"
		}
		if !slices.ContainsFunc(list, func(o problemJSON) bool { return o.Kind == j.Kind && o.Text == j.Text }) {
			list = append(list, j)
		}
	}
	slices.SortStableFunc(list, func(a, b problemJSON) int {
		return cmp.Or(bySeverity(a, b), slices.Index(kinds, a.Kind)-slices.Index(kinds, b.Kind))
	})
	return list
}

func (s *server) getCluster(r *request) (any, error) {
	snap, err := s.history.current(r.read)
	if err != nil {
		return nil, err
	}
	return clusterToJSON(snap.stats.Cluster, s.b.Health()), nil
}

func (s *server) removeMember(r *request) (any, error) { return changeMember(r, s.b.RemoveNode) }

func (s *server) cancelRemoval(r *request) (any, error) { return changeMember(r, s.b.CancelRemoval) }

// changeMember calls change with the member that the path names.
func changeMember(r *request, change func(context.Context, uint64) error) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	node, err := strconv.ParseUint(r.ref, 10, 64)
	if err != nil {
		node, err = findMember(r.read.Stats().Cluster.Members, r.ref)
	}
	if err != nil {
		return nil, err
	}
	return nil, change(r.ctx, node)
}

// findMember returns the id of the member with a name.
func findMember(members []engine.MemberStats, name string) (uint64, error) {
	if !slices.ContainsFunc(members, func(m engine.MemberStats) bool { return m.Name != "" }) {
		return 0, apierror.Invalid("id", "is %.40q, want the id of a member, as in GET /cluster", name)
	}
	return engine.NamesOf(members).Find(name)
}
