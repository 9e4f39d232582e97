package cluster

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Every node counts what happens in a queue, and none counts the log that it replays after a start.
func TestActivityOfNodes(t *testing.T) { simulate(t, testActivityOfNodes) }

func testActivityOfNodes(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.all...)
	c.declare(bourse.Queue{Name: c.q})
	check := func(broker *bourse.Broker, held int, want string) {
		t.Helper()
		until(t, "the node has the messages", func() bool { s, _ := inspect.QueueStats(c, broker, c.q); return s.Ready == held })
		a := inspect.Activity(c, broker, c.q)
		c.equal(want, a.Queues[0].Enqueued, a.Total.Enqueued, a.Confirm.Count())
	}
	c.put(to(c.q), "a b c")
	for _, broker := range b.all {
		check(broker, 3, "3 3 1")
	}

	b.close(t, 0)
	b.nodes[0] = nil
	c.ok(b.start())
	again, err := bourse.NewBroker(c.ctx, bourse.Options{Engine: b.nodes[0]})
	c.ok(err)
	b.all[0] = again
	c.ok(again.Publish(c.ctx, to(c.q)))
	check(again, 4, "1 1 1")
}
