package management

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/boursemq/bourse/amqp/internal/view"
)

// readClients returns the connections with their channels and consumers, each sorted.
func (h *Handler) readClients(context.Context) (all []view.Connection, items int, _ error) {
	all = h.server.Connections()
	slices.SortFunc(all, func(a, b view.Connection) int { return cmp.Compare(a.Name, b.Name) })
	for _, c := range all {
		slices.SortFunc(c.Channels, func(a, b view.Channel) int { return cmp.Compare(a.Number, b.Number) })
		items += 1 + len(c.Channels)
		for _, ch := range c.Channels {
			slices.SortFunc(ch.Consumers, func(a, b view.Consumer) int { return cmp.Compare(a.Tag, b.Tag) })
			items += len(ch.Consumers)
		}
	}
	return all, items, nil
}

// connections returns those that the user may see, of the virtual host and the user in the path.
func (r *request) connections() (visible []*view.Connection, _ error) {
	all, err := r.handler.clients.get(r.ctx)
	vhost, user := r.path["vhost"], r.path["user"]
	for i := range all {
		if c := &all[i]; r.user.seesConnection(c) && (vhost == "" || c.VHost == vhost) && (user == "" || c.User == user) {
			visible = append(visible, c)
		}
	}
	return visible, err
}

// connection returns the first connection that is wanted, if the user may see it.
func (r *request) connection(wanted func(*view.Connection) bool) (*view.Connection, error) {
	all, err := r.handler.clients.get(r.ctx)
	for i := range all {
		switch c := &all[i]; {
		case !wanted(c):
		case r.user.seesConnection(c):
			return c, nil
		default:
			return nil, forbidden("User not authorised to access object")
		}
	}
	return nil, cmp.Or[error](err, errNotFound)
}

// connectionsInPath is like connections, and checks the virtual host or the connection that the path names.
func (r *request) connectionsInPath() ([]*view.Connection, error) {
	if name := r.path["connection"]; name != "" {
		c, err := r.connection(func(c *view.Connection) bool { return c.Name == name })
		return []*view.Connection{c}, err
	}
	if r.path["vhost"] != "" {
		if _, err := r.vhost(); err != nil {
			return nil, err
		}
	}
	return r.connections()
}

// hostAndPort returns the port 0 for an address without one, such as that of a Unix socket.
func hostAndPort(a net.Addr) (string, int) {
	if tcp, ok := a.(*net.TCPAddr); ok {
		return tcp.IP.String(), tcp.Port
	}
	return fmt.Sprint(a), 0
}

func (r *request) connectionObject(c *view.Connection) object {
	state := "running"
	if c.Blocked {
		state = "blocked"
	}
	properties := object{"product": c.Product}
	o := object{
		"name": c.Name, "vhost": c.VHost, "user": c.User, "node": r.handler.nodeName(), "state": state, "type": "network",
		"protocol": "AMQP 0-9-1", "ssl": c.TLS, "connected_at": c.Since.UnixMilli(), "channels": len(c.Channels),
		"channel_max": c.ChannelMax, "frame_max": c.FrameMax, "timeout": int(c.Heartbeat.Seconds()), "client_properties": properties,
	}
	o["host"], o["port"] = hostAndPort(c.Local)
	o["peer_host"], o["peer_port"] = hostAndPort(c.Peer)
	if c.ClientName != "" {
		properties["connection_name"] = c.ClientName
		o["user_provided_name"] = c.ClientName
	}
	return o
}

func (r *request) showConnection() error {
	found, err := r.connectionsInPath()
	if err != nil {
		return err
	}
	return r.answer(r.connectionObject(found[0]))
}

func (r *request) listConnections() error {
	all, err := r.connectionsInPath()
	if err != nil {
		return err
	}
	var items []item
	for _, c := range all {
		items = append(items, item{name: c.Name, build: func() object { return r.connectionObject(c) }})
	}
	return r.pagedList(items)
}

// channel is a channel with its connection.
type channel struct {
	*view.Channel
	conn *view.Connection
}

func channelsOf(connections ...*view.Connection) (all []channel) {
	for _, c := range connections {
		for i := range c.Channels {
			all = append(all, channel{Channel: &c.Channels[i], conn: c})
		}
	}
	return all
}

func (ch channel) name() string { return fmt.Sprintf("%s (%d)", ch.conn.Name, ch.Number) }

func (r *request) channelObject(ch channel) object {
	connection := object{"name": ch.conn.Name}
	connection["peer_host"], connection["peer_port"] = hostAndPort(ch.conn.Peer)
	return object{
		"name": ch.name(), "number": ch.Number, "vhost": ch.conn.VHost, "user": ch.conn.User, "node": r.handler.nodeName(),
		"state": "running", "connection_details": connection, "consumer_count": len(ch.Consumers),
		"messages_unacknowledged": ch.Unacked, "messages_unconfirmed": ch.Unconfirmed,
	}
}

func (r *request) showChannel() error {
	name := r.path["channel"]
	c, err := r.connection(func(c *view.Connection) bool { return strings.HasPrefix(name, c.Name+" (") })
	if err != nil {
		return err
	}
	for _, ch := range channelsOf(c) {
		if ch.name() != name {
			continue
		}
		o := r.channelObject(ch)
		o["consumer_details"], err = r.consumerDetails(func(k consumer) bool { return k.channel.name() == name })
		if err != nil {
			return err
		}
		return r.answer(o)
	}
	return errNotFound
}

func (r *request) listChannels() error {
	all, err := r.connectionsInPath()
	if err != nil {
		return err
	}
	var items []item
	for _, ch := range channelsOf(all...) {
		items = append(items, item{name: ch.name(), build: func() object { return r.channelObject(ch) }})
	}
	return r.pagedList(items)
}
