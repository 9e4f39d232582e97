package deploymenttest

// Goal: a new quorum queue has the strict priorities of RabbitMQ 4.3, and every other queue keeps its own. Method: a raw client publishes
// each message to queues of all kinds at once.

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

var persistent = frame.Properties{frame.DeliveryMode: {2}}

func TestPrioritiesOfQuorumQueues(t *testing.T) {
	const strict, two = `["31" "200" "30" "5" "none" "4" "3" "0"]`, `["5" "30" "0" "31" "200" "3" "none" "4"]`
	s := newServer(t)
	old := serveBroker(t, brokertest.WithOldMember(s.broker))
	old.connect().declareEntry(queueEntry("existing", "quorum"))
	importFile(t, old.broker, true, queuesFile(queueEntry("imported early", "quorum")))
	for _, version := range []string{"4.2.5", "4.3.0", ""} {
		file := queuesFile(queueEntry("imported "+version, "quorum"))
		file["rabbit_version"] = version
		importFile(t, s.broker, true, file)
	}
	p := s.connect()
	require.Equal(t, "ok", p.run("queue classic transient x-max-priority=31"))
	require.Equal(t, "ok", p.run("queue expires transient x-message-ttl=0 x-dead-letter-exchange= x-dead-letter-routing-key=dead"))
	want := map[string]string{
		"new": strict, "dead": strict, "imported 4.3.0": strict, "imported ": strict,
		"existing": two, "imported 4.2.5": two, "imported early": two,
	}
	bind := func(queue string) {
		p.must(frame.Method{ID: frame.QueueBind, Queue: queue, Exchange: "amq.fanout"})
	}
	for name := range want {
		p.declareEntry(queueEntry(name, "quorum"))
		old.connect().declareEntry(queueEntry(name, "quorum"))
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
			p.publishBody("amq.fanout", persistent, "none")
		} else {
			p.publishBody("amq.fanout", frame.Properties{frame.Priority: {byte(priority)}}, fmt.Sprint(priority))
		}
		s.awaitReady("dead", i+1)
	}
	for name, order := range want {
		s.awaitReady(name, 8)
		require.Equal(t, order, fmt.Sprintf("%q", brokertest.Drain(t, s.broker, name)), name)
	}
	require.Equal(t, "ok", p.run("publish - new; get new"))
	require.Nil(t, p.priority, "the message stays as it is")
}

func TestAnExportKeepsWhatCameWithRabbitMQ43(t *testing.T) {
	s := newServer(t)
	entry := queueEntry("q", "quorum", object{"x-delayed-retry-type": "failed", "x-delayed-retry-min": 6e4, "x-delayed-retry-max": 15e4})
	s.connect().declareEntry(entry)
	q := settingsOf(t, s.broker, "q")
	file := exported(t, q)
	require.Equal(t, entry["arguments"], argumentsOfFirstQueue(file))
	other := brokertest.Open(t, bourse.Options{})
	importFile(t, other, false, file)
	require.Equal(t, q, settingsOf(t, other, "q"))
}
