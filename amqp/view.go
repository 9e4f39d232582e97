package amqp

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/view"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// viewHandle gives the embedded handle an unexported name.
type viewHandle = view.Handle

// serverView implements view.Server.
type serverView struct{ server *Server }

func (sv serverView) Product() (name, version string) {
	return sv.server.opts.Product, sv.server.opts.Version
}

func (sv serverView) VHosts() (all []view.VHost) {
	for _, v := range sv.server.allVHosts() {
		all = append(all, vhostView{v})
	}
	slices.SortFunc(all, func(a, b view.VHost) int { return cmp.Compare(a.Name(), b.Name()) })
	return all
}

func (sv serverView) VHost(name string) view.VHost {
	if v := sv.server.vhostNamed(name); v != nil {
		return vhostView{v}
	}
	return nil
}

func (sv serverView) Connections() (all []view.Connection) {
	for _, c := range sv.server.openConnections() {
		all = append(all, c.view())
	}
	return all
}

func (sv serverView) Listeners() (all []net.Addr) {
	s := sv.server
	s.mu.Lock()
	listeners := slices.Collect(maps.Keys(s.listeners))
	s.mu.Unlock()
	for _, l := range listeners {
		all = append(all, (*l).Addr())
	}
	return all
}

func (sv serverView) Full() bool {
	s := sv.server
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.opened >= s.opts.MaxConnections
}

func (c *connection) view() view.Connection {
	shown := view.Connection{
		Name: c.name, User: c.user, VHost: c.vhost.name, Local: c.socket.LocalAddr(), Peer: c.socket.RemoteAddr(), TLS: c.secure,
		Since: c.since, ClientName: c.client.name, Product: c.client.product, ChannelMax: int(c.channelMax), FrameMax: c.frameMax,
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	shown.Heartbeat = c.heartbeat
	shown.Blocked = c.blocked
	for _, ch := range c.channels {
		shown.Channels = append(shown.Channels, ch.viewLocked())
	}
	return shown
}

// owners returns where the broker of c looks for the name of a failing consumer.
func (c *connection) owners() *backend.ConsumerOwners {
	return &backend.PartsOf(c.broker).Backend.Servers().Owners
}

// DescribeConsumer implements backend.ConsumerOwner.
func (c *connection) DescribeConsumer(queue string, id model.ConsumerID) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ch := range c.channels {
		for _, k := range ch.consumers {
			for _, s := range k.sources {
				if info := backend.ConsumerOf(s.subscription).Info(); info.ID == id && info.Queue.Name == queue {
					return fmt.Sprintf("AMQP connection %s, consumer tag %s", c.name, k.tag)
				}
			}
		}
	}
	return ""
}

func (ch *channel) viewLocked() view.Channel {
	shown := view.Channel{Number: int(ch.id), Unacked: len(ch.unacked.entries) - ch.unacked.holes, Unconfirmed: ch.pending}
	for _, k := range ch.consumers {
		if !k.direct { // the name of its queue lets anybody answer the requester
			shown.Consumers = append(shown.Consumers, view.Consumer{
				Tag: k.tag, Queue: k.queue, NoAck: k.noAck, Exclusive: k.exclusive, Prefetch: k.prefetch, Priority: k.priority,
				Subscription: k.sources[0].subscription,
			})
		}
	}
	return shown
}

// vhostView implements view.VHost.
type vhostView struct{ vhost *vhost }

func (vv vhostView) Name() string           { return vv.vhost.name }
func (vv vhostView) Broker() *bourse.Broker { return vv.vhost.broker }
func (vv vhostView) Starting() bool         { return vv.vhost.starting.Load() }

func (vv vhostView) DefaultQueueType() string {
	if d := vv.vhost.defined.Load(); d != nil && d.DefaultQueueType != "" {
		return d.DefaultQueueType
	}
	return "classic"
}

func (vhostView) BuiltIn() (all []bourse.Exchange) {
	for name, kind := range builtIn {
		all = append(all, bourse.Exchange{Name: name, Kind: kind})
	}
	return all
}

func (vv vhostView) Queue(q bourse.Queue) view.Declared {
	note := amqpnote.Parse(q.Note)
	typ := cmp.Or(amqpargs.TypeOf(&q, &note), "classic")
	d := view.Declared{Type: typ, Durable: !q.Transient, AutoDelete: q.AutoDelete || q.DeleteOnCancel}
	if note.Durable != nil && !q.Exclusive {
		d.Durable = *note.Durable
	}
	d.Arguments = queueArguments(vv.vhost.queueAsDeclared(vv.vhost.defined.Load(), q), d.Type)
	d.Policy = policyOf(d.Arguments, queueArguments(q, d.Type))
	maps.Copy(d.Arguments, note.Arguments)
	d.Arguments["x-queue-type"] = d.Type
	return d
}

// queueArguments returns the arguments that give a queue of that type the settings of q.
func queueArguments(q bourse.Queue, typ string) map[string]any {
	all := argumentsOf(amqpargs.QueueValues(q, typ))
	if all["x-overflow"] == "drop-head" {
		delete(all, "x-overflow")
	}
	maps.Copy(all, amqpargs.DelayedRetryOf(&q))
	return all
}

func (vv vhostView) Exchange(x bourse.Exchange) view.Declared {
	declared := vv.vhost.defined.Load().exchangeAsDeclared(x)
	d := view.Declared{Type: typeOf(x), Durable: !x.Transient, AutoDelete: x.AutoDelete}
	d.Arguments = argumentsOf(amqpargs.ExchangeValues(declared))
	maps.Copy(d.Arguments, amqpnote.Parse(x.Note).Arguments)
	if d.Type == amqpnote.Delayed {
		d.Arguments["x-delayed-type"] = typeName(x.Kind)
	}
	if x.HashHeader != "" {
		d.Arguments["hash-header"] = x.HashHeader
	}
	if x.HashProperty != "" {
		d.Arguments["hash-property"] = x.HashProperty
	}
	return d
}

func argumentsOf(settings []amqpargs.Value) map[string]any {
	all := map[string]any{}
	for _, s := range settings {
		if s.Value != (amqpargs.Absent{}) {
			all[s.Name] = s.Value
		}
	}
	return all
}

// policyOf returns the policy that turns the declared arguments into the effective ones.
func policyOf(declared, effective map[string]any) map[string]any {
	policy := map[string]any{}
	for name, value := range effective {
		if declared[name] != value {
			policy[strings.TrimPrefix(name, "x-")] = value
		}
	}
	return policy
}
