//go:build ci || long

package differential

import (
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// script is a fixed sequence, for what random ones rarely reach. TestSameAsRabbitMQ tolerates no difference in it.
type script struct {
	name       string
	operations []operation
	want       string // each delivery as CONSUMER:BODY, and each ack or nack as "|"
}

func (s *script) sequence(*client) iter.Seq[operation] { return slices.Values(s.operations) }

// with returns a table from names and values.
func with(pairs ...any) (t frame.Table) {
	for pair := range slices.Chunk(pairs, 2) {
		name, _ := pair[0].(string)
		switch v := pair[1].(type) {
		case int:
			t = t.With(name, frame.Int(int64(v)))
		case bool:
			t = t.With(name, frame.Bool(v))
		case string:
			t = t.With(name, frame.Text(v))
		}
	}
	return t
}

func scripts() (all []script) {
	q, work, audit, x := queueNames[0], queueNames[1], queueNames[2], exchangeNames[0]
	on := func(channel int, m frame.Method) operation { return operation{channel: channel, Method: m} }
	declare := func(name string, arguments ...any) operation {
		return on(0, frame.Method{ID: frame.QueueDeclare, Queue: name, Durable: true, Table: with(arguments...)})
	}
	publish := func(body string) operation {
		return operation{Method: frame.Method{ID: frame.BasicPublish, RoutingKey: q}, body: body}
	}
	consume := func(channel int, tag string, priority int) operation {
		return on(channel, frame.Method{ID: frame.BasicConsume, Queue: q, ConsumerTag: tag, Table: with("x-priority", priority)})
	}
	read := func(queue, tag string) operation {
		return on(0, frame.Method{ID: frame.BasicConsume, Queue: queue, ConsumerTag: tag, NoAck: true})
	}
	policy := func(definition ...any) operation {
		return on(0, frame.Method{ID: setPolicy, Queue: "^" + scope, Table: with(definition...)})
	}
	ack := func(channel int) operation { return on(channel, frame.Method{ID: frame.BasicAck, Multiple: true}) }
	requeue := func(channel int) operation {
		return on(channel, frame.Method{ID: frame.BasicNack, Multiple: true, Requeue: true})
	}
	leave := func(channel int) operation { return on(channel, frame.Method{ID: frame.ChannelClose}) }
	bind := func(queue string) operation {
		return on(0, frame.Method{ID: frame.QueueBind, Queue: queue, Exchange: x})
	}
	fanout := on(0, frame.Method{ID: frame.ExchangeDeclare, Exchange: x, Type: "fanout"})
	ttl := policy("message-ttl", int(policyTTL.Milliseconds()))

	for typ, takesOver := range map[string]bool{"classic": false, "quorum": true} {
		plain, single := declare(q, "x-queue-type", typ), declare(q, "x-queue-type", typ, "x-single-active-consumer", true)
		either := func(quorum, classic string) string { return map[bool]string{true: quorum, false: classic}[takesOver] }
		all = append(all, script{typ + ": a new TTL spares earlier messages", []operation{
			plain, publish("a"), publish("b"), on(1, frame.Method{ID: frame.BasicGet, Queue: q}), ttl, requeue(1),
			consume(1, "k", 0), ack(1), leave(1), publish("expires"), read(q, "rest"),
		}, ":a | k:a k:b |"}, script{typ + ": a TTL outlasts its policy", []operation{
			plain, ttl, consume(1, "k", 0), publish("expires"), policy(), publish("b"), leave(1), read(q, "rest"),
		}, "k:expires k:b rest:b"}, script{typ + ": a higher priority joins an idle consumer", []operation{
			single, consume(1, "low", 0), consume(2, "high", 5), publish("a"), leave(2), publish("b"),
		}, either("high:a low:a low:b", "low:a low:b")}, script{typ + ": a higher priority joins a busy consumer", []operation{
			single, consume(1, "low", 0), publish("a"), consume(2, "high", 5), publish("b"), ack(1), publish("c"),
		}, either("low:a | high:b high:c", "low:a low:b | low:c")}, script{typ + ": the active consumer requeues", []operation{
			single, consume(1, "low", 0), publish("a"), consume(2, "high", 5), requeue(1),
		}, either("low:a | high:a", "low:a | low:a")}, script{typ + ": the successor has the highest priority", []operation{
			single, consume(1, "first", 9), consume(2, "low", 1), consume(3, "high", 5), publish("a"), leave(1),
		}, "first:a high:a"}, script{typ + ": a replaced consumer keeps its place", []operation{
			single, consume(1, "first", 0), consume(2, "second", 0), consume(3, "high", 5), leave(3), publish("a"),
		}, "first:a"})
	}
	return append(all, script{"a full queue holds up no sibling", []operation{
		fanout, declare(q, "x-max-length", 0, "x-dead-letter-exchange", x), declare(work), bind(work),
		declare(audit, "x-max-length", 1, "x-overflow", "reject-publish"), bind(audit), publish("a"), publish("b"), read(work, "work"),
	}, "work:a work:b"}, script{"a catch-all policy bounds the dead letters", []operation{
		fanout, policy("max-length", 1, "dead-letter-exchange", x), declare(q), declare(work), bind(work),
		publish("a"), publish("b"), publish("c"), read(work, "dead"),
	}, "dead:b"})
}

func TestScripts(t *testing.T) {
	for _, s := range scripts() {
		t.Run(s.name, func(t *testing.T) {
			var got []string
			for _, step := range onBourse(t, s.sequence) {
				if step.settles() {
					got = append(got, "|")
				}
				for _, e := range step.seen.filter(func(e event) bool { return e.kind == delivered }) {
					_, tag, _ := strings.Cut(e.stream, " ")
					got = append(got, tag+":"+e.body)
				}
			}
			require.Equal(t, s.want, strings.Join(got, " "))
		})
	}
}
