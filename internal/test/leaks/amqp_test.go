package leaks_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// peer is an AMQP connection. A refusal closes its channel, so each method gets a new one.
type peer struct {
	conn    net.Conn
	channel uint16
}

// long is a long string or a field table.
type long string

// tableOf returns a table with one string.
func tableOf(name, value string) long {
	return long(encode(nil, name, byte('S'), long(value)))
}

func encode(dst []byte, fields ...any) []byte {
	for _, field := range fields {
		switch field := field.(type) {
		case string:
			dst = append(append(dst, byte(len(field))), field...)
		case long:
			dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(field))), field...)
		default:
			dst, _ = binary.Append(dst, binary.BigEndian, field) // a number of fixed size
		}
	}
	return dst
}

func (p *peer) send(class, method uint16, fields ...any) {
	payload := encode(encode(nil, class, method), fields...)
	_, _ = p.conn.Write(encode(nil, byte(1), p.channel, long(payload), byte(0xce))) // a refusal may have ended the connection
	synctest.Wait()
}

// call sends a method whose first field is reserved.
func (p *peer) call(class, method uint16, fields ...any) {
	p.channel++
	p.send(20, 10, "")
	p.send(class, method, append([]any{uint16(0)}, fields...)...)
}

func (p *peer) get(queue string)     { p.call(60, 70, queue, byte(0)) }
func (p *peer) consume(queue string) { p.call(60, 20, queue, "", byte(0), long("")) }

// serveAMQP returns a server, and a connection with the permissions of the caller.
func (w *world) serveAMQP() (*amqp.Server, *peer) {
	may := func(action remote.Action) func(string) bool {
		return func(name string) bool { return w.caller.may(action, name) }
	}
	access := amqp.Access{Configure: may(remote.Configure), Write: may(remote.Publish), Read: may(remote.Consume)}
	server, err := amqp.NewServer(w.host, amqp.Options{
		Logger: w.log, Login: func(context.Context, amqp.Credentials) (amqp.Access, error) { return access, nil },
	})
	require.NoError(w, err)
	pipes := socketPipes{remotetest.NewPipes()}
	go func() { _ = server.Serve(pipes) }() // ends with Shutdown
	w.Cleanup(func() { _ = server.Shutdown(w.ctx) })
	conn, err := pipes.Dial(w.ctx, "", "")
	require.NoError(w, err)
	go func() { _, _ = io.Copy(&w.seen, conn) }() // ends with the server
	_, err = io.WriteString(conn, "AMQP\x00\x00\x09\x01")
	require.NoError(w, err)
	p := &peer{conn: conn}
	p.send(10, 11, long(""), "PLAIN", long("\x00user\x00password"), "en_US")
	p.send(10, 31, uint16(100), uint32(1<<16), uint16(0))
	p.send(10, 40, "/", "", byte(0))
	return server, p
}

const durableFlag = byte(2)

var amqpWays = []struct {
	covers, shows string
	needsMore     bool
	try           func(w *world, p *peer)
}{
	{"BasicGet BasicGetOk", "body header parked", false, func(_ *world, p *peer) {
		for _, queue := range []string{"payroll", delayQueue, bourse.ParkingQueue, bourse.ParkingQueue, bourse.ParkingQueue} {
			p.get(queue)
		}
	}},
	{"BasicConsume BasicDeliver", "body header parked", false, func(_ *world, p *peer) {
		for _, queue := range []string{"payroll", delayQueue, bourse.ParkingQueue} {
			p.consume(queue)
		}
	}},
	{"QueueBind", "body", true, func(w *world, p *peer) {
		p.call(50, 20, "open", "payroll.in", "", byte(0), long(""))
		w.publishToDivert(bourse.Message{Exchange: "payroll.in"})
		p.get("open")
	}},
	{"ExchangeBind", "body", true, func(w *world, p *peer) {
		p.call(40, 30, "open.in", "payroll.in", "", byte(0), long(""))
		w.publishToDivert(bourse.Message{Exchange: "payroll.in"})
		p.get("open")
	}},
	{"QueueDeclare", "body", true, func(w *world, p *peer) {
		for _, queue := range []string{"payroll", "payroll.new"} {
			p.call(50, 10, queue, durableFlag, tableOf("x-dead-letter-exchange", "open.in"))
			w.publishToDivert(bourse.Message{RoutingKey: queue})
			p.get("open")
		}
	}},
	{"ExchangeDeclare", "body", true, func(w *world, p *peer) {
		p.call(40, 10, "payroll.new", "direct", durableFlag, tableOf("alternate-exchange", "open.in"))
		w.publishToDivert(bourse.Message{Exchange: "payroll.new"})
		p.get("open")
	}},
}

// amqpWithoutContent has the methods that carry nothing of a stored message. BasicReturn has what the caller has published.
const amqpWithoutContent = `ConnectionStart ConnectionStartOk ConnectionSecure ConnectionSecureOk ConnectionTune ConnectionTuneOk
	ConnectionOpen ConnectionOpenOk ConnectionClose ConnectionCloseOk ConnectionBlocked ConnectionUnblocked ConnectionUpdateSecret
	ConnectionUpdateSecretOk ChannelOpen ChannelOpenOk ChannelFlow ChannelFlowOk ChannelClose ChannelCloseOk AccessRequest
	AccessRequestOk ExchangeDeclareOk ExchangeDelete ExchangeDeleteOk ExchangeBindOk ExchangeUnbind ExchangeUnbindOk QueueDeclareOk
	QueueBindOk QueuePurge QueuePurgeOk QueueDelete QueueDeleteOk QueueUnbind QueueUnbindOk BasicQos BasicQosOk BasicConsumeOk
	BasicCancel BasicCancelOk BasicPublish BasicReturn BasicGetEmpty BasicAck BasicReject BasicRecoverAsync BasicRecover BasicRecoverOk
	BasicNack ConfirmSelect ConfirmSelectOk TxSelect TxSelectOk TxCommit TxCommitOk TxRollback TxRollbackOk`

func crossAMQP(t *testing.T, c caller) {
	for _, how := range amqpWays {
		inWorld(t, c, func(w *world) {
			_, p := w.serveAMQP()
			how.try(w, p)
			w.check(way{name: how.covers, shows: how.shows, needsMore: how.needsMore})
		})
	}
}

// managementRoutes show no content to anybody.
const managementRoutes = `queues queues/detailed queues/{vhost} queues/{vhost}/{queue} queues/{vhost}/{queue}/bindings exchanges
	exchanges/{vhost} exchanges/{vhost}/{exchange} exchanges/{vhost}/{source}/bindings/source
	exchanges/{vhost}/{destination}/bindings/destination bindings bindings/{vhost} bindings/{vhost}/e/{source}/q/{queue}
	bindings/{vhost}/e/{source}/e/{destination} connections connections/{connection} connections/username/{user}
	connections/{connection}/channels channels channels/{channel} consumers consumers/{vhost} vhosts vhosts/{vhost}
	vhosts/{vhost}/connections vhosts/{vhost}/channels nodes nodes/{node} overview cluster-name whoami aliveness-test/{vhost}
	healthchecks/node health/checks/virtual-hosts health/checks/is-in-service health/checks/ready-to-serve-clients
	health/checks/below-node-connection-limit health/checks/alarms health/checks/local-alarms health/checks/node-is-quorum-critical
	health/checks/port-listener/{port} health/checks/protocol-listener/{protocols}`

// crossMonitoring tries the management API, the metrics and the probes.
func crossMonitoring(t *testing.T, c caller) {
	inWorld(t, c, func(w *world) {
		awaitProblems()
		server, p := w.serveAMQP()
		p.consume("payroll")
		w.seen.take()
		tags := map[string][]string{owner.name: {"administrator"}, operator.name: {"monitoring"}, reader.name: {"management"}}[c.name]
		api, err := management.NewHandler(server, management.Options{
			Logger: w.log, Login: func(context.Context, string, string) (management.User, error) {
				return management.User{Tags: tags, VHosts: []string{"/"}}, nil
			},
		})
		require.NoError(w, err)
		defer api.Close()
		asUser := withPassword(api, "user", "password")
		fill := strings.NewReplacer("{vhost}", "%2F", "{queue}", "payroll", "{exchange}", "payroll.in", "{source}", "payroll.in",
			"{destination}", "open.in", "{user}", "user", "{", "", "}", "")
		for route := range strings.FieldsSeq(managementRoutes) {
			status := w.request(asUser, "GET", "api/"+fill.Replace(route), "")
			if route == "queues/{vhost}/{queue}" && tags != nil {
				assert.Equal(w, http.StatusOK, status)
			}
			w.check(way{name: "the management API's " + route})
		}
		w.request(asUser, "POST", "api/queues/%2F/payroll/get", `{"count":1,"ackmode":"ack_requeue_true","encoding":"auto"}`)
		w.check(way{name: "a get in the management API"})

		for _, b := range []*bourse.Broker{w.host, w.dial(new(recorder))} {
			metrics, err := admin.MetricsWith(b, admin.MetricsOptions{AMQP: server})
			require.NoError(w, err)
			assert.Equal(w, http.StatusOK, w.request(metrics, "GET", "metrics", ""))
			for _, probe := range []string{"live", "ready", "safe-to-stop"} {
				w.request(admin.Health(b), "GET", probe, "")
			}
			w.check(way{name: "the metrics and probes"})
		}
	})
}
