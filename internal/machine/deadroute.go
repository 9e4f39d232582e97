package machine

import (
	"slices"
	"time"
)

// AsDeadLetter returns m with the exchange and the keys that it has as a dead letter of this queue.
func (d *Settings) AsDeadLetter(m Message) Message {
	to := &d.DeadLetter
	m.Exchange = to.Exchange
	if to.RoutingKey != "" || to.EmptyKey {
		m.RoutingKey = to.RoutingKey
		m.MoreKeys = nil
	}
	return m
}

// RouteDead finds the queues for the dead letter of a forward effect, makes m that dead letter, and adds the death to its history. offset
// is the Clock.Offset of its machine. The message is parked if the dead-letter exchange does not exist, matches no queue, or leads into a
// cycle: parkReason is then ReasonUnroutable or ReasonCycle. The queues in expired count as deleted.
func (t *Topology) RouteDead(def QueueDef, e *Effect, offset Instant, m *Message, had []Death, expired ...QueueID) (
	targets []QueueID, deaths []Death, parkReason string,
) {
	death := Death{
		Queue: def.WholeName(), Reason: e.Reason.String(), Count: 1, Failures: int(e.Failures),
		Exchange: m.Exchange, RoutingKey: m.RoutingKey, Note: e.Note,
	}
	death.TTL = m.TTL
	m.TTL = 0
	m.DeliverAt = time.Time{} // that time has passed, or a consumer got the message early
	if e.At != 0 {
		death.First = time.Unix(0, int64(e.At+offset))
	}
	death.Last = death.First
	deaths = Bury(had, death)
	if !def.DeadLetter.Leads() {
		return []QueueID{ParkingID}, deaths, ""
	}
	dead := def.AsDeadLetter(*m)
	found, err := t.RouteMessage(&dead)
	found = slices.DeleteFunc(found, func(id QueueID) bool { return slices.Contains(expired, id) })
	if err != nil || len(found) == 0 {
		parkReason = ReasonUnroutable
		found = nil
	}
	for _, id := range found {
		if death.Reason != ReasonRejected && Cycles(deaths, t.NameOf(id)) {
			parkReason = ReasonCycle
			continue
		}
		targets = append(targets, id)
	}
	if len(targets) > 0 { // a message that is only parked keeps its address
		*m = dead
	}
	if parkReason != "" {
		death.Reason = parkReason
		deaths = Bury(deaths, death)
		targets = append(targets, ParkingID)
	}
	return targets, deaths, parkReason
}
