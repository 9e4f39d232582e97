package admin

import (
	"slices"

	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/amqp"
)

// AMQPServer is the source of AMQP connections for Options.AMQP and MetricsOptions.AMQP. An *amqp.Server is one, and documents the methods.
// They are called concurrently.
type AMQPServer interface {
	Connections() []amqp.Connection
	Drop(name string) error
}

type amqpConnectionJSON struct {
	Name       string       `json:"name"`
	User       string       `json:"user"`
	VHost      string       `json:"vhost"`
	Address    string       `json:"address"`
	TLS        bool         `json:"tls"`
	Since      apijson.Time `json:"since"`
	ClientName string       `json:"client_name"`
	Product    string       `json:"product"`
	Channels   int          `json:"channels"`
	Consumers  int          `json:"consumers"`
	Unacked    int          `json:"unacked"`
	Pending    int          `json:"pending"`
	Blocked    bool         `json:"blocked"`
}

func amqpConnectionToJSON(c *amqp.Connection) amqpConnectionJSON {
	j := amqpConnectionJSON{
		Name: c.Name, User: c.User, VHost: c.VHost, TLS: c.TLS, Since: apijson.Time(c.Since), ClientName: c.ClientName, Product: c.Product,
		Channels: c.Channels, Consumers: c.Consumers, Unacked: c.Unacked, Pending: c.Pending, Blocked: c.Blocked,
	}
	if c.Peer != nil && c.Peer.Network() != "unix" {
		j.Address = c.Peer.String()
	}
	return j
}

func (s *server) listAMQPConnections(r *request) (any, error) {
	var found []amqpConnectionJSON
	if s.opts.AMQP != nil {
		searched := r.searchFilter()
		for _, c := range s.amqpConnections(r) {
			if j := amqpConnectionToJSON(&c); slices.ContainsFunc([]string{j.Name, j.User, j.VHost, j.ClientName, j.Product}, searched) {
				found = append(found, j)
			}
		}
	}
	window, part := windowOf(r, found)
	return struct {
		windowJSON
		Now         apijson.Time         `json:"now"`
		Connections []amqpConnectionJSON `json:"connections"`
	}{window, apijson.Time(s.clock.Now()), part}, r.paramErr
}

func (s *server) dropAMQPConnection(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	if s.opts.AMQP == nil {
		return nil, apierror.New("not_found", "this handler has no AMQP server")
	}
	named := func(c amqp.Connection) bool { return c.Name == r.name }
	if viewOf(r.Request).User != "" && !slices.ContainsFunc(s.amqpConnections(r), named) {
		return nil, apierror.New("not_found", "there is no AMQP connection %.255q", r.name)
	}
	return nil, s.opts.AMQP.Drop(r.name)
}
