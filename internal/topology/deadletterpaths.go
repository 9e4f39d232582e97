package topology

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// Awaiting returns the queues with Expires that overdue messages may reach without the help of a consumer, each with the due time of the
// earliest such message. It sorts overdue in place.
func (t *Topology) Awaiting(overdue []model.Overdue) (awaiting []model.Overdue) {
	slices.SortStableFunc(overdue, func(a, b model.Overdue) int { return cmp.Compare(a.Due, b.Due) })
	ways := deadLetterWays{topology: t, byKey: map[string]bool{}, exhausted: map[string]bool{}}
	reached := map[model.QueueID]bool{}
	for _, o := range overdue {
		next := []model.QueueID{o.Queue}
		if o.Kind != model.OverdueInbound {
			next = ways.from(o.Queue)
		}
		for ; len(next) > 0; next = next[1:] {
			def, ok := t.QueueByID(next[0])
			if !ok || reached[def.ID] {
				continue
			}
			reached[def.ID] = true
			if def.Expires != 0 {
				awaiting = append(awaiting, model.Overdue{Queue: def.ID, Due: o.Due, Kind: model.OverdueInbound})
			}
			if def.TTL != 0 || def.Evicts() {
				next = append(next, ways.from(def.ID)...)
			}
		}
	}
	return awaiting
}

// deadLetterWays finds the queues to which dead letters may go. It scans the bindings of an exchange at most twice, however many queues use
// that exchange.
type deadLetterWays struct {
	topology  *Topology
	byKey     map[string]bool // by exchange, see route.Table.Reach
	exhausted map[string]bool // exchanges whose queues have all been returned
}

// from returns the queues that may get the dead letters of a queue. It may leave out queues that it has returned before.
func (w *deadLetterWays) from(id model.QueueID) (targets []model.QueueID) {
	def, ok := w.topology.QueueByID(id)
	to := def.DeadLetter
	if !ok || !to.HasTarget() || w.exhausted[to.Exchange] {
		return nil
	}
	byKey, known := w.byKey[to.Exchange]
	if !known {
		_, byKey = w.topology.Reach(to.Exchange)
		w.byKey[to.Exchange] = byKey
	}
	if byKey && (to.RoutingKey != "" || to.EmptyKey) {
		targets, _ = w.topology.Route(to.Exchange, to.RoutingKey, nil, nil) // on an error, the dead letters are parked
	} else {
		targets, _ = w.topology.Reach(to.Exchange)
		w.exhausted[to.Exchange] = true
	}
	w.topology.PickShards(targets, "", "") // any shard will do, since all have the same settings
	return targets
}
