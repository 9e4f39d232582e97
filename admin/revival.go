package admin

import (
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/engine"
)

type revivalJSON struct {
	Plan   string             `json:"plan"`
	Groups []groupRevivalJSON `json:"groups"`
	Report []string           `json:"report"`
}

type groupRevivalJSON struct {
	Group      uint64             `json:"group,string"`
	Survivor   uint64             `json:"survivor,string"`
	Missing    []string           `json:"missing,omitempty"`
	Behind     []string           `json:"behind,omitempty"`
	LastActive apijson.Time       `json:"last_active,omitzero"`
	Unapplied  uint64             `json:"unapplied"`
	KnownLost  uint64             `json:"known_lost"`
	Queues     []revivedQueueJSON `json:"queues,omitempty"`
}

type revivedQueueJSON struct {
	Name    string `json:"name"`
	Ready   int    `json:"ready"`
	Unacked int    `json:"unacked"`
	Delayed int    `json:"delayed"`
	Dying   int    `json:"dying"`
}

func groupRevivalToJSON(g engine.GroupRevival) groupRevivalJSON {
	out := groupRevivalJSON{
		Group: g.Group, Survivor: g.Survivor, Missing: nodesToJSON(g.Missing), Behind: nodesToJSON(g.Behind),
		LastActive: apijson.Time(g.LastActive), Unapplied: g.Unapplied, KnownLost: g.KnownLost,
	}
	for _, q := range g.Queues {
		queue := revivedQueueJSON{Name: q.Name, Ready: q.Ready, Unacked: q.Unacked, Delayed: q.Delayed, Dying: q.Dying}
		out.Queues = append(out.Queues, queue)
	}
	return out
}

func (s *server) planRevival(r *request) (any, error) {
	plan, err := s.b.PlanRevival(r.ctx, r.name)
	if err != nil {
		return nil, err
	}
	out := revivalJSON{Plan: plan.ID, Report: plan.Report}
	for _, g := range plan.Groups {
		out.Groups = append(out.Groups, groupRevivalToJSON(g))
	}
	return out, nil
}

// revive requires the ID of a plan, so that nobody gives up replicas without having asked what that loses.
func (s *server) revive(r *request) (any, error) {
	var body struct {
		Plan string `json:"plan"`
	}
	if _, err := r.decodeRequired(maxRequestBytes, &body, `{"plan": "7-0123456789abcdef"}`); err != nil {
		return nil, err
	}
	if body.Plan == "" {
		return nil, apierror.Invalid("plan", "is missing; a GET of this path returns it")
	}
	return nil, s.b.Revive(r.ctx, r.name, body.Plan)
}
