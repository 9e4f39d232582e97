//go:build ci || long

package differential

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// scope begins each name and each word of a routing key. A run replaces it on the wire by a random text of the same length, so that many
// runs can share one RabbitMQ.
const scope = "@@@@@@@@"

// The clients of a sequence have this many connections, and this many channels together.
const (
	connections = 2
	channels    = 4
)

// The operations that are no methods of AMQP.
const (
	dropSocket frame.ID = iota + 1 // closes a socket without connection.close
	setPolicy                      // Queue is the pattern, and Table the definition; without one, the policy is removed
	restart                        // closes all sockets, and restarts the broker; with NoWait, bourse is killed
)

// operation is one step of a sequence. It stays valid if other steps are removed.
type operation struct {
	frame.Method
	channel int
	// pick selects one of the channel's unacked deliveries for an ack, nack or reject, counting from 1. With 0, DeliveryTag is sent.
	pick       int
	properties frame.Properties
	body       string
}

var methodNames = map[frame.ID]string{
	dropSocket: "drop the socket", frame.ConnectionClose: "connection.close", frame.ChannelClose: "channel.close",
	frame.ExchangeDeclare: "exchange.declare", frame.ExchangeDelete: "exchange.delete", frame.ExchangeBind: "exchange.bind",
	frame.ExchangeUnbind: "exchange.unbind", frame.QueueDeclare: "queue.declare", frame.QueueBind: "queue.bind",
	frame.QueueUnbind: "queue.unbind", frame.QueuePurge: "queue.purge", frame.QueueDelete: "queue.delete", frame.BasicQos: "basic.qos",
	frame.BasicConsume: "basic.consume", frame.BasicCancel: "basic.cancel", frame.BasicPublish: "basic.publish",
	frame.BasicGet: "basic.get", frame.BasicAck: "basic.ack", frame.BasicNack: "basic.nack", frame.BasicReject: "basic.reject",
	frame.BasicRecover: "basic.recover", frame.ConfirmSelect: "confirm.select", frame.TxSelect: "tx.select", frame.TxCommit: "tx.commit",
	frame.TxRollback: "tx.rollback", setPolicy: "set the policy", restart: "restart",
}

func (o *operation) settles() bool {
	return o.ID == frame.BasicAck || o.ID == frame.BasicNack || o.ID == frame.BasicReject
}

func (o *operation) hasReply() bool { return !o.NoWait && !o.settles() && o.ID != frame.BasicPublish }

func (o *operation) String() string {
	words := []string{channelName(o.channel), methodNames[o.ID], o.body, showFields(o.Method), showProperties(&o.properties)}
	if o.pick > 0 {
		words = append(words, fmt.Sprint("unacked#", o.pick))
	}
	return strings.Join(strings.Fields(strings.ReplaceAll(strings.Join(words, " "), scope, "")), " ")
}

// channelName returns a letter for the connection, and the number of the channel.
func channelName(i int) string { return fmt.Sprintf("%c%d", 'A'+i%connections, 1+i/connections) }

// showFields prints the fields of m that are set, apart from its ID.
func showFields(m frame.Method) string {
	var words []string
	for field, value := range reflect.ValueOf(m).Fields() {
		switch {
		case value.IsZero() || field.Name == "ID":
		case field.Name == "Table":
			words = append(words, showValue(frame.Nested(m.Table)))
		case value.Kind() == reflect.Bool:
			words = append(words, field.Name)
		default:
			words = append(words, fmt.Sprintf("%s=%v", field.Name, value))
		}
	}
	return strings.Join(words, " ")
}

// policyJSON returns the policy of a setPolicy, as the management API and definitions files have it.
func (o *operation) policyJSON(name string) string {
	var keys []string
	for key, v := range o.Table.All() {
		keys = append(keys, fmt.Sprintf("%q:%s", key, strings.ReplaceAll(showValue(v), "'", `"`)))
	}
	return fmt.Sprintf(`{"vhost":"/","name":%q,"pattern":%q,"apply-to":"queues","definition":{%s}}`, name, o.Queue, strings.Join(keys, ","))
}
