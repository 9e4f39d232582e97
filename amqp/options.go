package amqp

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/server/accept"
)

// Options configure a Server. Only Login is required.
type Options struct {
	// Login authenticates a client and returns its permissions; see Users. Any error refuses the client, and is logged but not sent. It is
	// called concurrently, and ctx ends when the handshake times out. Once it has refused ten different passwords of one user from one
	// address, new ones are refused without a call for the rest of the minute.
	Login func(ctx context.Context, c Credentials) (Access, error)
	// Authenticate, if not nil, checks the credentials before the client has named its virtual host, so Credentials.VHost is empty. An
	// error is a refused login. Login is then called with the virtual host, and its error is a refused virtual host, as in RabbitMQ.
	Authenticate func(ctx context.Context, c Credentials) error
	// AllowPlaintext serves peers without TLS at any address. By default only those on loopback or a Unix socket are served, and others
	// are disconnected before they send a password.
	AllowPlaintext bool
	// VHosts maps further virtual hosts to their brokers. The broker of NewServer is "/".
	VHosts map[string]*bourse.Broker

	// Discard sets DeadLetter.Discard on the queues that clients create without a dead-letter exchange, and
	// DeadLetter.DiscardUnroutable on all their queues with one. Rejected messages and dead letters without a route are then dropped as
	// in RabbitMQ. By default they go to bourse.ParkingQueue.
	Discard bool
	// Product and Version are what the server tells clients about itself. The defaults are "bourse" and its version.
	Product, Version string
	// Logger receives refused logins, protocol errors, and arguments that have no effect. The default is slog.Default(). Its handler is
	// called on the goroutines of connections. Warnings about clients that have not logged in are limited to a burst of ten, and then one
	// a second.
	Logger *slog.Logger

	// Heartbeat is the interval that the server proposes, in whole seconds: 60 s by default, or NoHeartbeat. The client decides.
	Heartbeat time.Duration
	// ConsumerTimeout is how long a client may leave a delivery unacked, like consumer_timeout in rabbitmq.conf: 7 days by default, with no
	// upper limit. It applies to the queues whose AckDeadline is bourse.MaxAckDeadline, unless they or the consumer have an
	// x-consumer-timeout. Those are the queues that clients declare without that argument.
	ConsumerTimeout time.Duration
	// MaxBodyBytes limits a message body before it is read. Set it to the broker's Options.MaxBodyBytes, whose default it shares.
	MaxBodyBytes   int
	MaxConnections int // default DefaultMaxConnections; each takes a file descriptor
	MaxConsumers   int // per connection; default 20,000, as for a queue
}

const (
	// NoHeartbeat is the Options.Heartbeat that proposes none.
	NoHeartbeat time.Duration = -1
	// DefaultMaxConnections leaves room for 10,000 clients that reconnect before their old connections have timed out.
	DefaultMaxConnections = 20_000

	defaultMaxConsumers = 20_000
	defaultHeartbeat    = time.Minute
)

// Limits that are not options.
const (
	channelMax = 2047
	frameMax   = 128 << 10

	minHandshakes     = 1024 // connections that have not logged in yet; see newHandshakes
	maxHandshakes     = 4096
	maxLogins         = 128 // concurrent calls of Options.Login
	handshakeFrameMax = 8 << 10
	handshakeTimeout  = 10 * time.Second       // for each step
	closeTimeout      = 5 * time.Second        // for the answer to connection.close
	forceCloseTimeout = 100 * time.Millisecond // for writing connection.close when the time for a shutdown is over
	lingerTimeout     = time.Second            // for the client to close its socket after connection.close-ok
	callTimeout       = time.Minute            // for a call of the broker other than a publish, which may wait for a quorum
	stallTimeout      = time.Minute            // for a write, without heartbeats
	missedHeartbeats  = 3

	// These sizes bound unfinished messages and open transactions; see budget. If MaxBodyBytes exceeds its default, the last two grow by
	// the difference.
	freeBudgetBytes       = 256 << 10
	sharedBudgetBytes     = 256 << 20
	connectionBudgetBytes = 512 << 20
	transactionBytes      = 64 << 20
	briefWait             = time.Second      // a longer wait for the budget sends connection.blocked
	overdraftTimeout      = 30 * time.Second // for a connection that keeps the others waiting

	// The reader pauses while a connection has this many unconfirmed publishes, or bytes in them.
	maxPending      = 4096
	maxPendingBytes = 16 << 20
)

func (o Options) withDefaults() (Options, error) {
	_, hasRoot := o.VHosts["/"]
	switch {
	case o.Login == nil:
		return o, invalid("Options.Login", "is nil, and there is no default password; see Users")
	case hasRoot:
		return o, invalid("Options.VHosts", `has "/", which is the broker of NewServer`)
	case o.Heartbeat != NoHeartbeat && (o.Heartbeat < 0 || o.Heartbeat%time.Second != 0 || o.Heartbeat > 65535*time.Second):
		return o, invalid("Options.Heartbeat", "is %v, want 0 to 65535 whole seconds", o.Heartbeat)
	case o.MaxBodyBytes < 0 || o.MaxBodyBytes > bourse.MaxBodyBytes:
		return o, invalid("Options.MaxBodyBytes", "is %d, want 0 to %d", o.MaxBodyBytes, bourse.MaxBodyBytes)
	case o.ConsumerTimeout < 0:
		return o, invalid("Options.ConsumerTimeout", "is negative")
	case o.MaxConnections < 0:
		return o, invalid("Options.MaxConnections", "is negative")
	case o.MaxConsumers < 0:
		return o, invalid("Options.MaxConsumers", "is negative")
	}
	for name, b := range o.VHosts {
		if b == nil || name == "" || len(name) > frame.MaxShort {
			return o, invalid("Options.VHosts", "%.255q needs a broker, and a name of 1 to 255 bytes", name)
		}
	}
	o.Version = cmp.Or(o.Version, moduleVersion())
	o.Product = cmp.Or(o.Product, "bourse")
	o.Logger = cmp.Or(o.Logger, slog.Default())
	o.Heartbeat = cmp.Or(o.Heartbeat, defaultHeartbeat)
	o.MaxBodyBytes = cmp.Or(o.MaxBodyBytes, bourse.DefaultBodyBytes)
	o.MaxConnections = cmp.Or(o.MaxConnections, DefaultMaxConnections)
	o.MaxConsumers = cmp.Or(o.MaxConsumers, defaultMaxConsumers)
	return o, nil
}

// newHandshakes returns the limit on connections that have not logged in. When thousands of clients reconnect at once, they and the server
// are short of CPU, and honest handshakes take seconds. So a server for that many has more slots, and waits longer before it gives one to
// another client. Either way it clears a thousand idle sockets a second.
func (o Options) newHandshakes() *accept.Handshakes {
	slots := min(max(o.MaxConnections/4, minHandshakes), maxHandshakes)
	return accept.NewHandshakes(slots, accept.SlowHandshake*time.Duration(slots)/minHandshakes)
}

func invalid(field, format string, args ...any) error {
	return &bourse.InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}

// moduleVersion returns the version of bourse in this program, without the "v" that clients could not parse.
func moduleVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range slices.Concat(info.Deps, []*debug.Module{&info.Main}) {
			if m.Path == "github.com/boursemq/bourse" && len(m.Version) > 1 && m.Version[0] == 'v' {
				return m.Version[1:]
			}
		}
	}
	return "0.0.0"
}
