package amqp

import (
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// visibleDeaths returns the deaths of d to show in x-death. Entries that record why a copy of the message was parked are left out, unless d
// is that copy. RabbitMQ has no such entries, and clients count their retries by the first entry.
func visibleDeaths(d *bourse.Delivery) []bourse.Death {
	parked := func(death bourse.Death) bool {
		return death.Reason == bourse.ReasonCycle || death.Reason == bourse.ReasonUnroutable || death.Reason == bourse.ReasonOrphan
	}
	if d.Queue == bourse.ParkingQueue || !slices.ContainsFunc(d.Deaths, parked) {
		return d.Deaths
	}
	return slices.DeleteFunc(slices.Clone(d.Deaths), parked)
}

// withDeaths returns headers with the dead-letter history in RabbitMQ's form, in place of any that the publisher has sent.
func withDeaths(headers frame.Table, deaths []bourse.Death) frame.Table {
	if len(deaths) == 0 {
		return headers
	}
	first := &deaths[0]
	for i := range deaths {
		if !deaths[i].First.After(first.First) {
			first = &deaths[i]
		}
	}
	var all frame.Table
	for name, v := range headers.All() {
		n := string(name)
		if n != "x-death" && !strings.HasPrefix(n, "x-first-death-") && !strings.HasPrefix(n, "x-last-death-") {
			all = all.With(n, v)
		}
	}
	copies, _ := headers.Get("CC")
	entries := make([]frame.Value, len(deaths))
	for i := range deaths {
		d := &deaths[i]
		keys := []frame.Value{nameValue(d.RoutingKey)}
		if d.RoutingKey == first.RoutingKey {
			keys = slices.AppendSeq(keys, textsOf(copies))
		}
		entry := frame.Table{}.With("count", frame.Int(int64(d.Count))).With("reason", frame.Text(d.Reason)).
			With("queue", nameValue(d.Queue)).With("time", frame.Time(max(0, d.First.Unix()))).
			With("exchange", nameValue(d.Exchange)).With("routing-keys", frame.Array(keys...))
		if d.TTL != 0 {
			entry = entry.With("original-expiration", frame.Text(expirationOf(d.TTL)))
		}
		entries[i] = frame.Nested(entry)
	}
	summarize := func(prefix string, d *bourse.Death) {
		all = all.With(prefix+"exchange", nameValue(d.Exchange)).With(prefix+"queue", nameValue(d.Queue)).
			With(prefix+"reason", frame.Text(d.Reason))
	}
	all = all.With("x-death", frame.Array(entries...))
	summarize("x-first-death-", first)
	summarize("x-last-death-", &deaths[0])
	return all
}
