package embedded

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// checkGroups returns ErrGroupFull if the message group of a new step has reached Queue.GroupMaxMessages. Like the check of MaxMessages, it
// reads the backlog before the steps are stored, since a queue never refuses a stored step. It asks each queue once.
//
// The steps that a running step adds are not checked. That step may hold the only slot of the full group, also during its backoff, so the
// group could not drain until the step had used up its retries.
func (x *addition) checkGroups(ctx context.Context) error {
	if x.given.Parent != "" {
		return nil
	}
	b := x.broker
	t := b.Routes.Load()
	var queues []model.QueueID
	groups := map[model.QueueID][]string{}
	var few [1]model.QueueID
	for i := range x.fresh.Messages {
		m := &x.fresh.Messages[i]
		if m.GroupID == "" {
			continue
		}
		targets, _ := t.Route("", m.RoutingKey, nil, few[:0]) // the default exchange exists
		t.PickShards(targets, m.GroupID, "")
		if len(targets) == 0 {
			continue // encodeSteps reports it
		}
		id := targets[0]
		if def, _ := t.QueueByID(id); def.GroupMaxMessages == 0 {
			continue
		}
		if groups[id] == nil {
			queues = append(queues, id)
		}
		groups[id] = append(groups[id], m.GroupID)
	}
	for _, id := range queues {
		r := b.Replicas.Of(id)
		if r == nil {
			continue // likewise
		}
		slices.Sort(groups[id])
		full, err := r.Stats.FullGroup(ctx, id, slices.Compact(groups[id]))
		if err != nil {
			return err
		}
		if full != "" {
			return errtext.Errorf("queue %q: %w", t.NameOf(id), backend.GroupFull(full))
		}
	}
	return nil
}
