package replicate

import (
	"maps"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/seam"
)

func init() {
	seam.Install = func(config any, seams seam.Seams) {
		if c, ok := config.(*Config); ok {
			c.seams = seams
		}
	}
	seam.Inspect = func(node any) seam.State {
		n, _ := node.(*Node)
		return inspect(n)
	}
}

func installHooks(n *Node) {
	hooks := n.cfg.seams.Hooks
	n.changes.proposing = hooks.Proposing
	n.changes.promoting = hooks.Promoting
	n.placing.distort = hooks.Planning
	n.placing.stepping = hooks.Moving
}

func inspect(n *Node) seam.State {
	s := seam.State{Table: n.transport.table()}
	if !n.running() {
		return s
	}
	s.Replica = n.replicaID(1)
	if n.store != nil {
		s.LogBytes = int64(n.store.Stats().Written)
	}
	s.Groups = []seam.Group{{ID: 1, Voters: slices.Sorted(maps.Keys(n.voters())), Intact: true}}
	for _, g := range n.placing.layout.Load().All() {
		voters := slices.Sorted(maps.Keys(n.votersIn(g.ID)))
		s.Groups = append(s.Groups, seam.Group{ID: g.ID, Voters: voters, Intact: s.Table != nil && g.Assured(s.Table) == len(voters)})
	}
	return s
}
