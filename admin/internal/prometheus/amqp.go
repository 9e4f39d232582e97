package prometheus

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/boursemq/bourse/amqp"
)

const (
	// maxVHostNames bounds the values of the label "vhost", since a program may have a virtual host for each tenant.
	maxVHostNames = 100
	otherVHosts   = "bourse.other"
)

var vhostGauges = [...]struct{ name, help string }{
	{"connections", "AMQP connections to this virtual host."},
	{"connections_blocked", "AMQP connections whose publishes are blocked by the memory limit, a full disk or full queues."},
	{"channels", "Open AMQP channels."},
	{"consumers", "Consumers of AMQP clients."},
	{"messages_unacked", "Messages delivered to AMQP clients and not yet acknowledged."},
	{"publishes_pending", "Publishes of AMQP clients that the broker has not confirmed yet."},
}

// amqp writes the metrics of AMQP connections. There is no label for the user, because metrics are served without authentication and a user
// name is half of a login. all is sorted oldest first, as for clients.
func (t *textWriter) amqp(all []amqp.Connection) {
	t.gauge("amqp_connections", "AMQP connections that have logged in.", float64(len(all)))
	type row = [len(vhostGauges)]float64
	byName := map[string]*row{"/": {}} // Every server has "/", so its series outlast its last connection.
	for _, c := range all {
		name := strings.ToValidUTF8(c.VHost, "\uFFFD")
		if byName[name] == nil && len(byName) >= maxVHostNames {
			name = otherVHosts
		}
		sum := cmp.Or(byName[name], new(row))
		byName[name] = sum
		own := row{1, boolValue(c.Blocked), float64(c.Channels), float64(c.Consumers), float64(c.Unacked), float64(c.Pending)}
		for i, v := range own {
			sum[i] += v
		}
	}
	names := slices.Sorted(maps.Keys(byName))
	for i, g := range vhostGauges {
		t.family("amqp_vhost_"+g.name, "gauge", g.help)
		for _, name := range names {
			t.sample("", byName[name][i], formatLabel("vhost", name))
		}
	}
}
