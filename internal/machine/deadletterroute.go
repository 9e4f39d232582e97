package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// RouteDead finds the queues for the dead letter of an EffectForward, turns m into that dead letter, and adds the death to its history had.
// offset is the Clock.Offset of the source's machine. The queues in expired count as deleted.
//
// If the dead-letter exchange does not exist, matches no queue, or leads into a cycle, parkReason is ReasonUnroutable or ReasonCycle, and
// for a step it may be ReasonOrphan. The message is then parked, unless its queue drops such messages: targets is empty in that case.
func RouteDead(
	t *topology.Topology, def model.QueueDef, e *Effect, offset model.Instant, m *model.Message, had []model.Death,
	expired ...model.QueueID,
) (
	targets []model.QueueID, deaths []model.Death, parkReason string,
) {
	death := model.Death{
		Queue: def.DeclaredName(), Reason: e.Reason.String(), Count: 1, Failures: int(e.Failures),
		Exchange: m.Exchange, RoutingKey: m.RoutingKey, Note: e.Note,
	}
	death.TTL = m.TTL
	if e.At != 0 {
		death.First = time.Unix(0, int64(e.At+offset))
	}
	death.Last = death.First
	m.DeliverAt = time.Time{} // that time has passed, or a consumer got the message early
	if def.IsDelayQueue() {
		return routeDue(t, &def, death, m, had, expired)
	}
	m.TTL = 0
	if e.parksOrphan() { // its dead-letter queue would only return it again
		death.Reason = model.ReasonOrphan
		return []model.QueueID{model.ParkingID}, model.AddDeath(had, death), model.ReasonOrphan
	}
	deaths = model.AddDeath(had, death)
	if !def.DeadLetter.HasTarget() || model.IsOversizedNote(e.Note) {
		return []model.QueueID{model.ParkingID}, deaths, ""
	}
	dead := def.AsDeadLetter(*m)
	found, err := t.RouteFrom(dead.Exchange, &dead, dead.Content(deaths))
	found = slices.DeleteFunc(found, func(id model.QueueID) bool { return slices.Contains(expired, id) })
	if err != nil || len(found) == 0 {
		parkReason = model.ReasonUnroutable
		found = nil
	}
	parks := parkReason != ""
	for _, id := range found {
		target := t.NameOf(id)
		if death.Reason != model.ReasonRejected && model.Cycles(deaths, target) {
			parkReason = model.ReasonCycle
			// With one policy for all queues, the dead-letter queue has itself as its target. Parking would void its limit and its TTL.
			parks = parks || !def.OfAMQP() || model.CyclesByFailures(deaths, target)
			continue
		}
		targets = append(targets, id)
	}
	if len(targets) > 0 { // a message that is only parked keeps its exchange and key
		*m = dead
	}
	switch {
	case parks && !def.DeadLetter.DiscardUnroutable:
		death.Reason = parkReason
		deaths = model.AddDeath(deaths, death)
		targets = append(targets, model.ParkingID)
	case len(targets) > 0:
		parkReason = ""
	}
	return targets, deaths, parkReason
}
