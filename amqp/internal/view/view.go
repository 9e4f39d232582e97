// Package view describes an amqp.Server in RabbitMQ's terms. It gives package management what only package amqp knows, without an exported
// name that users could come to depend on.
package view

import (
	"net"
	"time"

	"github.com/boursemq/bourse"
)

// Handle is embedded in an amqp.Server; see internal/backend/hooks.go.
type Handle struct{ server Server }

// NewHandle returns the handle through which Of finds s.
func NewHandle(s Server) Handle { return Handle{s} }

func (h *Handle) view() Server { return h.server }

// Of returns the view of an *amqp.Server.
func Of(server interface{ view() Server }) Server { return server.view() }

// Server is safe for concurrent use.
type Server interface {
	Product() (name, version string)
	// VHosts returns the virtual hosts, sorted by name.
	VHosts() []VHost
	// VHost returns nil if there is no such virtual host.
	VHost(name string) VHost
	// Connections returns the clients that have logged in, in any order.
	Connections() []Connection
	Listeners() []net.Addr
	// Full reports whether the limit on connections is reached.
	Full() bool
}

// VHost is comparable. A virtual host that was removed and added again differs from the earlier one.
type VHost interface {
	Name() string
	Broker() *bourse.Broker
	// Starting reports whether the topology of a definitions file may not exist yet.
	Starting() bool
	DefaultQueueType() string
	// BuiltIn returns the exchanges that exist for clients even if the broker lacks them, apart from the default exchange.
	BuiltIn() []bourse.Exchange
	Queue(bourse.Queue) Declared
	Exchange(bourse.Exchange) Declared
}

// Declared is a queue or an exchange as a client would declare it.
type Declared struct {
	Type                string
	Durable, AutoDelete bool
	Arguments           map[string]any
	Policy              map[string]any // the settings that differ from Arguments, under the keys of a policy
}

// Connection is a snapshot of one client.
type Connection struct {
	Name, User, VHost    string
	Local, Peer          net.Addr
	TLS, Blocked         bool
	Since                time.Time
	ClientName, Product  string
	Heartbeat            time.Duration
	ChannelMax, FrameMax int
	Channels             []Channel
}

// Channel is a snapshot of one channel.
type Channel struct {
	Number, Unacked, Unconfirmed int
	Consumers                    []Consumer
}

// Consumer is a snapshot of one consumer of a queue.
type Consumer struct {
	Tag, Queue         string
	NoAck, Exclusive   bool
	Prefetch, Priority int
	Subscription       *bourse.Subscription // the first, if the queue has shards
}
