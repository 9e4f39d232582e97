package admin

import (
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/availability"
	"github.com/boursemq/bourse/admin/internal/definitions"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
)

func init() { amqpdefs.Parse = definitions.ReadForServer }

// Limits of a definitions file. A larger one is refused as a whole, before it is decoded. So is one with more than 5,000,000 JSON
// values, 64 levels of nesting, 1,000 keys in an object, or 1 MiB in a string.
const (
	MaxDefinitionsBytes   = 64 << 20
	MaxDefinitionsEntries = 500_000 // in all top-level lists together, and in any one nested list
	MaxPolicies           = 10_000  // of the virtual host that is read
)

// Definitions is the result of converting one virtual host of a RabbitMQ definitions file.
type Definitions struct {
	VHost        string
	Declarations []bourse.Declaration // exchanges, then queues, then bindings
	Omissions    []Omission           // everything in the file that was dropped or changed
}

// Omission describes an object or setting that an import or export had to drop or change, because the target has no equivalent.
type Omission struct {
	Kind    string `json:"kind"`              // such as "queue", "exchange", "binding", "policy" or "user"
	Name    string `json:"name,omitempty"`    // empty if the omission covers several objects
	Setting string `json:"setting,omitempty"` // the affected argument or field; empty for the whole object
	Reason  string `json:"reason"`
}

// String returns one line without control characters.
func (o Omission) String() string { return definitions.Omission(o).String() }

// ReadDefinitions converts one virtual host of a file that RabbitMQ has exported, and declares nothing. If vhost is
// empty, it uses the only virtual host that has queues, exchanges or bindings. The file is JSON in UTF-8, or in UTF-16 with a
// byte order mark, and may have comments and trailing commas. The response of GET /definitions is accepted too.
//
// Policies and operator policies are applied to the file's queues and exchanges as RabbitMQ applies them. Anything without an equivalent
// is dropped or replaced by the closest setting, and is listed in Omissions. Passwords, password hashes and shovel addresses never appear
// in the result. Once the omissions reach 16 MiB, further ones are only counted by kind. For a broker that serves AMQP clients, use
// DefinitionsOptions.AMQP.
//
// The default_queue_type of the virtual host applies to durable queues that name no type and are neither exclusive nor auto-delete. A
// length limit without x-overflow gives DropHead, as in RabbitMQ. A queue without a delivery limit gets 20 retries, even where RabbitMQ has
// no limit. A quorum queue gets one priority level; for the 32 levels of RabbitMQ 4.3, add "x-max-priority": 31 to its arguments, and
// publish ordinary messages with priority 4. Built-in exchanges such as amq.topic are included if something refers to them. The key of a
// binding to a consistent-hash exchange becomes its Weight, and weights above 100 are scaled down.
//
// Errors: those of r, and a *bourse.InvalidError that names the place in the file, or "vhost". A binding that would be lost is such an
// error, as one to a stream or to an internal exchange that RabbitMQ's export has omitted. Those of exclusive queues are only omitted.
func ReadDefinitions(r io.Reader, vhost string) (Definitions, error) {
	return DefinitionsOptions{VHost: vhost}.Read(r)
}

// ImportDefinitions atomically declares in b what ReadDefinitions returns. It is idempotent, so the same file can be imported at every
// start; an object that already exists must have equal settings. Unlike ReadDefinitions, it also imports bindings whose source or
// destination exists in b but not in the file. An object that already has what DefinitionsOptions.AMQP would import keeps that.
//
// A new queue without a consumer timeout gets bourse.MaxAckDeadline, like one that an AMQP client declares. ReadDefinitions leaves the
// default, since its result may be declared over existing queues. Likewise, only an import makes a new quorum queue without a delivery
// limit requeue at the tail.
//
// It returns the errors of ReadDefinitions and Broker.Declare.
func ImportDefinitions(ctx context.Context, b *bourse.Broker, r io.Reader, vhost string) (Definitions, error) {
	return DefinitionsOptions{VHost: vhost}.Import(ctx, b, r)
}

// DefinitionsOptions says how a definitions file is converted.
type DefinitionsOptions struct {
	// VHost is the virtual host to read. The default is the only one that has queues, exchanges or bindings.
	VHost string

	// AMQP keeps the settings that the listener of package amqp compares when a client declares an object again: the flags of exchanges,
	// the type x-delayed-message, Queue.DeleteOnCancel, Queue.AllowGet, DeadLetter.EmptyKey and DeadLetter.DefaultExchange. The Note of an
	// object names the settings that come from a policy, which the listener does not compare.
	// Read then also gives bourse.MaxAckDeadline to the queues without a consumer timeout.
	//
	// With Import, a new queue equals one that a client declares. It keeps its type, its strict length limits and the priorities of a
	// quorum queue, and a classic queue has no retry limit. The weights of a new consistent-hash exchange are not scaled down. Unlike a
	// client's declaration, an import reads x-quorum-initial-group-size, and a client may leave out the arguments of an imported queue.
	//
	// An object that exists without these settings stays as it is, and is listed in Omissions. The import fails if the object has a flag
	// that the file lacks, or if it lacks one of the file's flags but has another or a Note. A file from WriteDefinitions keeps its flags
	// and notes without this option too.
	AMQP bool
}

// Read is like ReadDefinitions, with the options o.
func (o DefinitionsOptions) Read(r io.Reader) (Definitions, error) {
	result, err := definitions.Read(r, definitions.Options(o))
	return publicDefinitions(result), err
}

// Import is like ImportDefinitions, with the options o.
func (o DefinitionsOptions) Import(ctx context.Context, b *bourse.Broker, r io.Reader) (Definitions, error) {
	result, err := definitions.Import(ctx, b, r, definitions.Options(o))
	return publicDefinitions(result), err
}

// ExportDefinitions calls WriteDefinitions with all declarations of b. It fails, and writes nothing, if b is a client of package remote
// whose server does not answer within 5 seconds, or with bourse.ErrNoQuorum if a node of a cluster reaches no majority within 3 seconds.
func ExportDefinitions(b *bourse.Broker, w io.Writer, vhost string) ([]Omission, error) {
	all, err := availability.Declarations(context.Background(), b)
	if _, remote := backend.PartsOf(b).Backend.(backend.Remote); !remote && errors.Is(err, bourse.ErrClosed) {
		all, err = b.DeclarationsContext(backend.LocalView(context.Background())) // a closed broker answers only this
	}
	if err != nil {
		return nil, err
	}
	return WriteDefinitions(w, vhost, all...)
}

// WriteDefinitions writes declarations as a file that RabbitMQ imports, for the virtual host vhost, default "/". It
// returns the objects and settings that have no equivalent in RabbitMQ.
//
// A queue becomes a quorum queue. It becomes a classic queue if it is transient, or has priorities, unlimited retries, DeleteOnCancel or
// AllowGet. One that an AMQP client has declared keeps its type, unless it is a quorum queue with x-max-priority.
// All queues are durable, since RabbitMQ 4.3 refuses transient ones that are not exclusive. A classic queue has no delivery limit and no
// consumer timeout. Exclusive queues and those named amq.* are omitted with their bindings. So are bindings that match binary, time or nil
// header values, and those of a target that a negative Weight drains. Several bindings from a consistent-hash exchange to one target become
// one binding with the total weight.
//
// Notes, and queue settings that RabbitMQ lacks, are kept in a field that it ignores, and ImportDefinitions restores them. Schedules and
// other omitted objects are not in the file, so it is not a complete backup of the declarations.
//
// Errors: those of w, and a *bourse.InvalidError for an invalid vhost name or a declaration that is nil or a pointer.
func WriteDefinitions(w io.Writer, vhost string, declarations ...bourse.Declaration) ([]Omission, error) {
	omissions, err := definitions.Write(w, vhost, declarations...)
	return publicOmissions(omissions), err
}

func publicDefinitions(r definitions.Result) Definitions {
	return Definitions{VHost: r.VHost, Declarations: r.Declarations, Omissions: publicOmissions(r.Omissions)}
}

func publicOmissions(all []definitions.Omission) (public []Omission) {
	for _, o := range all {
		public = append(public, Omission(o))
	}
	return public
}
