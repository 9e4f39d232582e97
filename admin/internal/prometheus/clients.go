package prometheus

import (
	"cmp"
	"maps"
	"slices"
	"strings"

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
}

// clients writes only gauges, because the counters of a client end with its session. all is sorted oldest first, so a name keeps its series
// for as long as its oldest session lasts.
func (t *textWriter) clients(all []bourse.ClientStats) {
	t.gauge("clients", "Sessions of processes that use this broker through package remote.", float64(len(all)))
	if len(all) == 0 {
		return
	}
	byName := map[string]*[len(clientGauges)]float64{}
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
	}
	names := slices.Sorted(maps.Keys(byName))
	for i, g := range clientGauges {
		t.family("client_"+g.name, "gauge", g.help)
		for _, name := range names {
			t.sample("", byName[name][i], formatLabel("client", name))
		}
	}
}
