package layout

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// Wanted is a group together with what its queues ask of it.
type Wanted struct {
	*Group
	Need     logapi.Need
	Replicas int  // the number of slots that Next aims at
	Used     bool // it has queues, or is the group of the parking queue
}

// Wants returns the groups that have slots. The first of the needs is that of the parking queue.
func (l *Layout) Wants(t *membership.Table, needs []logapi.Need) (all []Wanted) {
	s := ClusterState{Table: t, Needs: needs}
	for _, m := range t.Members {
		s.Nodes = append(s.Nodes, placement.Node{ID: m.Node, Leaving: m.Leaving})
	}
	for i, need := range needs {
		if g := l.Group(need.Group); g != nil {
			all = append(all, Wanted{Group: g, Need: need, Replicas: s.want(i, g), Used: i == 0 || need.Queues > 0})
		}
	}
	return all
}
