package amqp

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"net"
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
// where the default exchange is named "amq.default". A shard has the name of its queue. A nil predicate allows nothing, and a passive
// declare needs any one of the three. Connections call them concurrently. Read is asked again every five seconds for each consumer, and a
// refusal closes the connection.
type Access struct {
	Configure func(name string) bool // declare and delete
	Write     func(name string) bool // publish to an exchange; be the target of a binding
	Read      func(name string) bool // consume, get and purge; be the source of a binding

	// Impersonate allows any user-id in a publish, as RabbitMQ's tag impersonator does. It is for relays.
	Impersonate bool
	// User, if not empty, replaces Credentials.User as the name of the user, such as for a certificate that stands for another name.
	User string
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
