package machine

import (
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// A Delayed exchange holds its messages in a queue of its own, see model.DelayQueue. One command stores a message there and in the queues
// that get it at once, so the delay cannot be among its attributes. The delay queue therefore reads it from the headers.

// applyDelayHeader changes the optional attributes x of a message that enters a delay queue. Its TTL and its message group apply only in
// the queues behind the exchange.
func (q *Queue) applyDelayHeader(x *optional, in *incoming) {
	x.ttl = 0
	x.group = ""
	e := in.envelope()
	var m model.Message
	headers, _ := route.DecodeHeaders(e.Headers) // after an error, there is no delay
	_ = e.PropertiesAndKeys(&m)                  // only the keys can be malformed
	delay := time.Duration(route.DelayMillis(headers, m.Properties)) * time.Millisecond
	if due := q.now + model.Instant(delay); due > x.start {
		x.start = due
		x.timed = false
	}
}

// followDelayQueues passes on to the delay queues in this machine that their exchanges have gone or come back.
func (m *Machine) followDelayQueues() {
	for def := range m.Topology.DelayQueues {
		if q := m.Queues[def.ID]; q != nil && q.Def.Expires != def.Expires {
			m.queue(def.ID).update(def.Settings, false)
			m.arm(q)
		}
	}
}

// routeDue is RouteDead for a message that leaves a delay queue. It has not died, so it keeps its exchange, its TTL and its history, unless
// it has to be parked.
func routeDue(
	t *topology.Topology, def *model.QueueDef, parked model.Death, m *model.Message, had []model.Death, expired []model.QueueID,
) (targets []model.QueueID, deaths []model.Death, parkReason string) {
	negateDelay(m)
	content := m.Content(had)
	content.Released = true
	targets, err := t.RouteFrom(def.DeadLetter.Exchange, m, content)
	targets = slices.DeleteFunc(targets, func(id model.QueueID) bool { return slices.Contains(expired, id) })
	if err == nil && len(targets) > 0 {
		return targets, had, ""
	}
	m.TTL = 0
	parked.Reason = model.ReasonUnroutable
	return []model.QueueID{model.ParkingID}, model.AddDeath(had, parked), model.ReasonUnroutable
}

// negateDelay marks m as RabbitMQ's plugin does. Consumers can still read the delay, and no exchange delays the message again.
func negateDelay(m *model.Message) {
	millis := route.DelayMillis(m.Headers, m.Properties)
	if millis == 0 {
		return
	}
	marked := *m
	marked.Headers = map[string]any{}
	maps.Copy(marked.Headers, m.Headers)
	marked.Headers[route.DelayHeader] = -millis
	if marked.ValidateHeaders("") == nil {
		*m = marked
	}
}

// Counters returns the counters of q for statistics. A message that a delay queue has passed on counts as acked, and not as dead.
func (q *Queue) Counters() model.Counters {
	c := q.Count
	if q.delays {
		c.Acked = c.Moved
		c.Moved = 0
		c.Dead = c.Discarded
		c.Expired = 0
	}
	return c
}
