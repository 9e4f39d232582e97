package amqp

import (
	"cmp"
	"strings"

	"github.com/boursemq/bourse"
)

// permission names one of the predicates of Access. Its value appears in error texts.
type permission string

const (
	mayConfigure permission = "configure"
	mayWrite     permission = "write"
	mayRead      permission = "read"
)

func (a *Access) allows(p permission, name string) bool {
	var allow func(string) bool
	switch p {
	case mayConfigure:
		allow = a.Configure
	case mayWrite:
		allow = a.Write
	case mayRead:
		allow = a.Read
	}
	return allow != nil && allow(name)
}

var shardPrefix = strings.TrimSuffix(bourse.ShardName("", 0), ".0")

// declaredName returns the name that permissions apply to. For a shard that is the name of its queue; otherwise a client could use the
// shard's name to bypass them.
func (r resource) declaredName() string {
	rest, isShard := strings.CutPrefix(r.name, shardPrefix)
	if dot := strings.LastIndexByte(rest, '.'); isShard && dot >= 0 && r.kind == "queue" {
		return rest[:dot]
	}
	return r.name
}

// permit returns nil if the connection has the permission for r.
func (c *connection) permit(p permission, r resource) error {
	if r.kind == "exchange" && r.name == "" {
		r.name = "amq.default"
	}
	if c.access.allows(p, r.declaredName()) {
		return nil
	}
	return refuse(accessRefused, "%s access to %v refused for user '%s'", p, r, c.user)
}

// permitRedirect checks the creation of a queue or an exchange that passes messages on to another exchange. As in RabbitMQ, a
// redeclaration does not need these permissions.
func (c *connection) permitRedirect(from resource, exchange string) error {
	return cmp.Or(c.permit(mayRead, from), c.permit(mayWrite, c.vhost.exchange(exchange)))
}

// permitPassive is like permit, for a passive declare. Any of the three permissions is enough.
func (c *connection) permitPassive(r resource) error {
	for _, p := range []permission{mayRead, mayWrite, mayConfigure} {
		if c.access.allows(p, r.declaredName()) {
			return nil
		}
	}
	return refuse(accessRefused, "configure access to %v refused for user '%s'; a passive declare needs configure, write or read", r, c.user)
}
