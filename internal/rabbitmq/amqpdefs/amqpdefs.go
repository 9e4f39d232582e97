// Package amqpdefs holds a RabbitMQ definitions file as the configuration of a server. Package admin reads it, package amqp serves its
// virtual hosts, and package deployment connects the two.
//
// Queues and exchanges keep RabbitMQ's arguments here. The listener converts them as it converts the declarations of clients, so the two
// cannot differ.
package amqpdefs

import (
	"context"
	"encoding/json"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/server/users"
)

// DefaultVHost is the virtual host that every File has.
const DefaultVHost = "/"

// MaxVHosts limits the virtual hosts of a file, since each is a broker with its own log.
const MaxVHosts = 1000

// NoLoginCure is what to do about a server at which nobody can log in.
const NoLoginCure = "enable the guest of the definitions with -amqp-guest local or any, or add users with -amqp-logins-file"

// File is a valid definitions file. It is immutable.
type File struct {
	Users     users.List
	UserNames map[string]bool // also those that Users lacks: a guest who is left out, and names that only have permissions
	VHosts    map[string]*VHost
	Notes     []string // what the file has and the server does not honour; they contain no password
}

// VHost is a virtual host with its topology.
type VHost struct {
	Name             string
	DefaultQueueType string // classic, quorum or stream; may be empty
	TwoPriorities    bool   // the file is from a RabbitMQ before 4.3, so the quorum queues in Queues get no strict priorities
	Exchanges        []Exchange
	Queues           []Queue
	Bindings         []bourse.Binding
	Policies         Policies
}

// Arguments are those of a queue or an exchange.
type Arguments = map[string]json.RawMessage

// Exchange is the content of an exchange.declare.
type Exchange struct {
	Name, Type                    string
	Durable, AutoDelete, Internal bool
	Arguments                     Arguments
}

// Queue is the content of a queue.declare. Its Arguments name its Type too.
type Queue struct {
	Name, Type          string
	Durable, AutoDelete bool
	Arguments           Arguments
}

// ExchangeType stands for an exchange where a type of queue is expected.
const ExchangeType = "exchange"

// The arguments that a policy can set. In a policy their keys lack the prefix "x-".
var (
	QueuePolicyArguments    = amqpargs.PolicyArguments()
	ExchangePolicyArguments = []string{"alternate-exchange"}
)

// Policies are the policies and the operator policies of a virtual host. They are safe for concurrent use.
type Policies interface {
	// Apply combines the arguments that a policy can set with the policies that match a queue of that type, or an exchange. It returns
	// the arguments that are in effect, and does not change declared. It fails if a pattern takes too long for the name.
	Apply(typ, name string, declared Arguments) (Arguments, error)
}

// Listener is the part of an amqp.Server that serves the virtual hosts of a File. It is safe for concurrent use.
type Listener interface {
	// Check returns the error that Declare would return for v on b, and changes nothing.
	Check(ctx context.Context, v, since *VHost, b *bourse.Broker) error
	// Define adds a virtual host, or replaces its definition. From then on, its policies apply to what clients declare. A virtual host
	// keeps its broker, and refuses clients until Admit.
	Define(v *VHost, b *bourse.Broker)
	// Declare creates the exchanges, queues and bindings of a defined virtual host that its broker lacks, atomically. With an earlier
	// definition in since, it creates only what has been added or changed from then on, so that what clients have deleted stays deleted.
	Declare(ctx context.Context, vhost string, since *VHost) (Outcome, error)
	// Enforce applies the policies of a defined virtual host to the queues and exchanges that exist. With an earlier definition in
	// since, it leaves those alone for which the two have the same result.
	Enforce(ctx context.Context, vhost string, since *VHost) (Outcome, error)
	// AcceptSubjects passes a certificate that has only a subject, and no name, to Options.Login. Credentials.User is then the subject.
	AcceptSubjects()
	// Admit lets clients connect to a defined virtual host.
	Admit(vhost string)
	// Remove closes the connections to a virtual host, and forgets it.
	Remove(vhost string)
}

// Outcome is what Declare or Enforce did.
type Outcome struct {
	Created  int
	Changes  []string // of existing queues and exchanges
	Warnings []string
}

// Parse reads a file. The error is a *bourse.InvalidError that names the place. Without guest it leaves that user out. Package admin sets
// Parse when it is initialized, so that it need not export the function.
var Parse func(text []byte, guest bool) (*File, error)

// Handle is embedded in an amqp.Server; see internal/backend/hooks.go.
type Handle struct{ of Listener }

// NewHandle returns the handle through which ListenerOf finds l.
func NewHandle(l Listener) Handle { return Handle{l} }

func (h *Handle) listener() Listener { return h.of }

// ListenerOf returns the Listener of an *amqp.Server.
func ListenerOf(server interface{ listener() Listener }) Listener { return server.listener() }
