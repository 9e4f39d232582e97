package amqp

// Goal: a new quorum queue has the strict priorities of RabbitMQ 4.3, and every other queue keeps its own. Method: a raw client publishes
// each message to queues of all kinds at once.

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// oldMember is a cluster that has a member of the last release.
type oldMember struct{ backend.Backend }

func (oldMember) NeedSafeDefaults(context.Context) error { return bourse.ErrInvalid }

func withOldMember(b *bourse.Broker) *bourse.Broker {
	parts := backend.PartsOf(b)
	return backend.NewBroker(oldMember{parts.Backend}, parts.Clock, parts.Log).(*bourse.Broker)
}

// twoPriorityServer creates quorum queues with the priorities of RabbitMQ 4.2.
func twoPriorityServer(t *testing.T) *testServer {
	return serveBroker(t, withOldMember(brokertest.Open(t, bourse.Options{})), Options{})
}

func TestPrioritiesOfQuorumQueues(t *testing.T) {
	const strict, two = `["31" "200" "30" "5" "none" "4" "3" "0"]`, `["5" "30" "0" "31" "200" "3" "none" "4"]`
	s := newTestServer(t)
	old := serveBroker(t, withOldMember(s.broker), Options{})
	old.connect().declare(quorumQueue("existing"))
	importFile(t, old.broker, true, queuesFile(queueEntry("imported early", "quorum")))
	for _, version := range []string{"4.2.5", "4.3.0", ""} {
		file := queuesFile(queueEntry("imported "+version, "quorum"))
		file["rabbit_version"] = version
		importFile(t, s.broker, true, file)
	}
	p := s.connect()
	p.declare(method{Queue: "classic", Table: table("x-max-priority", 31)})
	p.declare(method{Queue: "expires", Table: table("x-message-ttl", 0, "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")})
	want := map[string]string{
		"new": strict, "dead": strict, "imported 4.3.0": strict, "imported ": strict,
		"existing": two, "imported 4.2.5": two, "imported early": two,
	}
	bind := func(queue string) {
		p.call(method{ID: frame.QueueBind, Queue: queue, Exchange: "amq.fanout"}, frame.QueueBindOk)
	}
	for name := range want {
		p.declare(quorumQueue(name))
		old.connect().declare(quorumQueue(name))
		for _, forAMQP := range []bool{false, true} {
			importFile(t, s.broker, forAMQP, queuesFile(queueEntry(name, "quorum")))
		}
		if name != "dead" {
			bind(name)
		}
	}
	bind("classic")
	bind("expires")
	want["classic"] = `["31" "200" "30" "5" "4" "3" "0" "none"]`
	for i, priority := range []int{0, 3, -1, 4, 5, 30, 31, 200} {
		if priority < 0 {
			p.publish(method{Exchange: "amq.fanout"}, persistent, "none")
		} else {
			p.publish(method{Exchange: "amq.fanout"}, frame.Properties{frame.Priority: {byte(priority)}}, fmt.Sprint(priority))
		}
		s.until("dead", i+1, 0)
	}
	for name, order := range want {
		require.Equal(t, order, s.drained(name, 8), name)
	}
	p.enqueue("new", "none")
	require.Nil(t, p.get("new").properties[frame.Priority], "the message stays as it is")
}

func TestAProgramKeepsStrictPriorities(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	p.declare(quorumQueue("q"))
	q := bourse.Queue{Name: "q", AckDeadline: bourse.MaxAckDeadline}
	require.NoError(t, s.broker.Declare(t.Context(), q))
	q.MaxRetries = 5
	_, err := s.broker.Reconcile(t.Context(), bourse.ReconcileOptions{}, q)
	require.NoError(t, err)
	p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {3}}, "3")
	s.until("q", 1, 0)
	brokertest.Send(t, s.broker, "q", "from Go")
	require.Equal(t, `["from Go" "3"]`, s.drained("q", 2))
}

func TestAnExportKeepsWhatCameWithRabbitMQ43(t *testing.T) {
	s := newTestServer(t)
	s.connect().declare(quorumQueue("q", delayedRetry("failed")...))
	q := settingsOf(t, s.broker, "q")
	export := WriteDefinitions(t, q)
	var file struct{ Queues []struct{ Arguments object } }
	require.NoError(t, json.Unmarshal(export, &file))
	require.Equal(t, object{
		"x-queue-type": "quorum", "x-delayed-retry-type": "failed", "x-delayed-retry-min": 6e4, "x-delayed-retry-max": 15e4,
	}, file.Queues[0].Arguments)
	other := anotherBroker(t)
	ImportDefinitions(t, other, false, export)
	require.Equal(t, q, settingsOf(t, other, "q"))
}
