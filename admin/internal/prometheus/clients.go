package prometheus

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
)

const (
	// maxClientNames bounds the values of the label "client", since a deployment may make a token for each process.
	maxClientNames = 100
	otherClients   = "bourse.other"
)

var clientGauges = [...]struct{ name, help string }{
	{"sessions", "Sessions of the clients with this name, including those that are reconnecting."},
	{"sessions_reconnecting", "Sessions that have no connection, and whose lease has not ended yet."},
	{"consumers", "Consumers of the clients with this name."},
	{"messages_unacked", "Messages delivered to the clients with this name and not yet acknowledged."},
	{"sessions_previous_secret", "Sessions whose token is from ServerOptions.PreviousSecret."},
}

// clients writes only gauges, because the counters of a client end with its session. all is sorted oldest first, so a name keeps its series
// for as long as its oldest session lasts.
func (t *textWriter) clients(all []bourse.ClientStats) {
	t.gauge("clients", "Sessions of processes that use this broker through package remote.", float64(len(all)))
	if len(all) == 0 {
		return
	}
	byName := map[string]*[len(clientGauges)]float64{}
	expiries := map[string]time.Time{}
	for _, c := range all {
		name := strings.ToValidUTF8(c.Name, "\uFFFD") // One invalid label would make Prometheus reject the whole scrape.
		if byName[name] == nil && len(byName) >= maxClientNames {
			name = otherClients
		}
		row := cmp.Or(byName[name], new([len(clientGauges)]float64))
		byName[name] = row
		row[0]++
		row[1] += boolValue(!c.Connected)
		row[2] += float64(len(c.Consumers))
		for _, consumer := range c.Consumers {
			row[3] += float64(consumer.Unacked)
		}
		row[4] += boolValue(c.PreviousSecret)
		if first, ok := expiries[name]; !c.TokenExpires.IsZero() && (!ok || c.TokenExpires.Before(first)) {
			expiries[name] = c.TokenExpires
		}
	}
	names := slices.Sorted(maps.Keys(byName))
	for i, g := range clientGauges {
		t.family("client_"+g.name, "gauge", g.help)
		for _, name := range names {
			t.sample("", byName[name][i], formatLabel("client", name))
		}
	}
	t.family("client_token_expiry_timestamp_seconds", "gauge", "When the first token of the clients with this name expires.")
	for _, name := range slices.Sorted(maps.Keys(expiries)) {
		t.sample("", float64(expiries[name].Unix()), formatLabel("client", name))
	}
}
