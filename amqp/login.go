package amqp

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"net"
	"strings"

	"github.com/boursemq/bourse"
)

// Credentials are what a client presents to Options.Login.
type Credentials struct {
	// Mechanism is PLAIN, AMQPLAIN or EXTERNAL. EXTERNAL is offered only to a client whose certificate the listener has verified. User is
	// then the certificate's common name, or else its first alternative name, such as "DNS:worker.example", and Password is empty. With the
	// other two, Password is never empty.
	Mechanism      string
	User, Password string
	VHost          string // as the client asked for it; it may not exist
	Peer           net.Addr
	TLS            *tls.ConnectionState // nil without TLS
}

// Access holds the permissions of a connection, as predicates on the names of queues and exchanges. They mean what they do in RabbitMQ,
// where the default exchange is named "amq.default". A shard has the name of its queue. A nil predicate allows nothing. Connections call
// them concurrently.
type Access struct {
	Configure func(name string) bool // declare and delete
	Write     func(name string) bool // publish to an exchange; be the target of a binding
	Read      func(name string) bool // consume, get and purge; be the source of a binding

	// Impersonate allows any user-id in a publish, as RabbitMQ's tag impersonator does. It is for relays.
	Impersonate bool
}

// Users returns an Options.Login that grants all permissions but Impersonate, in all virtual hosts, to a user with the right password.
// It copies the map. An empty password matches nothing. The comparison takes constant time.
func Users(passwords map[string]string) func(context.Context, Credentials) (Access, error) {
	hashes := make(map[[sha256.Size]byte][sha256.Size]byte, len(passwords))
	for user, password := range passwords {
		hashes[sha256.Sum256([]byte(user))] = sha256.Sum256([]byte(password))
	}
	all := func(string) bool { return true }
	return func(_ context.Context, c Credentials) (Access, error) {
		want, got := hashes[sha256.Sum256([]byte(c.User))], sha256.Sum256([]byte(c.Password)) // no password has the zero hash
		if subtle.ConstantTimeCompare(want[:], got[:]) != 1 || c.Password == "" {
			return Access{}, errors.New("unknown user or wrong password")
		}
		return Access{Configure: all, Write: all, Read: all}, nil
	}
}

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

// permitLook is like permit, for a passive declare. Any of the three permissions is enough.
func (c *connection) permitLook(r resource) error {
	if c.access.allows(mayRead, r.declaredName()) || c.access.allows(mayWrite, r.declaredName()) {
		return nil
	}
	return c.permit(mayConfigure, r)
}
