package admin

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/engine"
)

type moveJSON struct {
	Group  uint64       `json:"group,string"`
	From   uint64       `json:"from,string,omitempty"`
	To     uint64       `json:"to,string,omitempty"`
	Reason string       `json:"reason"`
	Text   string       `json:"text"`
	Since  apijson.Time `json:"since,omitzero"`
}

func movesToJSON(all []engine.Move) []moveJSON {
	list := []moveJSON{}
	for _, m := range all {
		list = append(list, moveJSON{m.Group, m.From, m.To, m.Reason, m.Text, apijson.Time(m.Since)})
	}
	return list
}

func nodesToJSON(nodes []uint64) (ids []string) {
	for _, node := range nodes {
		ids = append(ids, strconv.FormatUint(node, 10))
	}
	return ids
}

// namesToJSON returns what the nodes are called, or nil if none has a name.
func namesToJSON(names engine.NodeNames, nodes []uint64) (all []string) {
	if !slices.ContainsFunc(nodes, func(node uint64) bool { return names[node] != "" }) {
		return nil
	}
	for _, node := range nodes {
		all = append(all, cmp.Or(names[node], strconv.FormatUint(node, 10)))
	}
	return all
}

// nodeNames returns the names of the members. It returns nil if they cannot be read now, since a view can do with ids.
func (s *server) nodeNames(r *request) engine.NodeNames {
	snap, err := s.history.current(r.read)
	if err != nil {
		return nil
	}
	return engine.NamesOf(snap.stats.Cluster.Members)
}

// rebalance requires the number of replicas. There is no default, since the first call cannot be undone.
func (s *server) rebalance(r *request) (any, error) {
	var body struct {
		Replicas *int `json:"replicas"`
	}
	if _, err := r.decodeRequired(maxRequestBytes, &body, `{"replicas": 3}`); err != nil {
		return nil, err
	}
	if body.Replicas == nil {
		return nil, apierror.Invalid("replicas", "is missing, want 1, 3 or 5")
	}
	return nil, s.b.Rebalance(r.ctx, *body.Replicas)
}

func (s *server) pauseMoves(r *request) (any, error)  { return nil, s.setMovesPaused(r, true) }
func (s *server) resumeMoves(r *request) (any, error) { return nil, s.setMovesPaused(r, false) }

func (s *server) setMovesPaused(r *request, paused bool) error {
	if err := r.checkNoBody(); err != nil {
		return err
	}
	return s.b.PauseMoves(r.ctx, paused)
}

// replicasToDeclare returns the Queue.Replicas for a PUT that asks for want. A request may state the number of members, which is not
// stored, and must be valid and idempotent. So the number that a queue gets by default stands for the default, if the queue exists
// without the setting or if no queue can ask for that number.
func replicasToDeclare(r *request, want int) int {
	have, exists := r.read.Queue(r.name)
	if want == 0 || (!exists || have.Replicas != 0) && (want == 1 || want == 3 || want == 5) {
		return want
	}
	if c := r.read.Stats().Cluster; want == cmp.Or(c.Replicas, len(c.Members), len(c.Nodes), 1) {
		return 0
	}
	return want
}
