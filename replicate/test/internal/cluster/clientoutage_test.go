package cluster

// Goal: the subscription of a client outlasts whatever its cluster outlasts. Method: each node has a server, and the test plays the load
// balancer. The queue has NoRetry, so a message that counts a failure does not come again.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	serving "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/seam"
)

func TestSubscriptionOfAClientOutlastsAnOutage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, c := startGroups(t, 1), newCallers(t)
		_, client := newBalancer(t, b.all)
		sub, held := holdOne(t, c, client)
		brokertest.Send(t, client, c.q, "prefetched")
		mends := []func(){b.cutOff(2), b.cutOff(3)}
		time.Sleep(25 * time.Second)
		brief, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		require.ErrorIs(t, held.Ack(), bourse.ErrStaleDelivery)
		require.NoError(t, sub.Err())
		_, err := sub.Next(brief)
		require.ErrorIs(t, err, serving.ErrDisconnected)

		for _, mend := range mends {
			mend()
		}
		for _, want := range []string{"long", "prefetched"} {
			d := brokertest.Next(t, sub)
			c.equal(want, string(d.Body))
			c.ok(d.AckSync(c.ctx))
		}
		require.Len(t, inspect.Consumers(t, b.at(0), c.q), 1)
	})
}

func TestAClientThatIsBackWithinItsLeaseCountsNoFailure(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, c := startGroups(t, 1), newCallers(t)
		l, client := newBalancer(t, b.all)
		nowhere := len(l.addresses)
		l.addresses = append(l.addresses, freeAddress(t))
		sub, _ := holdOne(t, c, client)
		brokertest.Send(t, client, c.q, "prefetched")
		for _, node := range []int{0, 1} { // It returns to the node that has its session, and then to another.
			time.Sleep(clientLease / 10)
			l.moveTo(nowhere)
			time.Sleep(clientLease * 8 / 10)
			l.node.Store(int32(node))
			d := brokertest.Next(t, sub)
			c.equal("long", string(d.Body))
			require.Zero(t, d.Failures)
		}
		c.equal("prefetched", string(brokertest.Next(t, sub).Body))
	})
}

// The process of the node goes on, and so does its server.
func TestSubscriptionOfAClientOutlastsAFailedNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, failing, others := startFailingNode(t, 3)
		c := newCallers(t)
		l, client := newBalancer(t, []*bourse.Broker{failing.broker, others[0].broker})
		sub, held := holdOne(t, c, client)
		l.node.Store(1)
		seam.Fail(failing.node, errors.New("a test"))
		time.Sleep(2 * clientLease)
		require.NoError(t, sub.Err())
		c.ok(held.AckSync(c.ctx))
		brokertest.Send(t, client, c.q, "next")
		c.ok(brokertest.Next(t, sub).AckSync(c.ctx))
		require.Error(t, failing.broker.Close())
	})
}

func TestAClientSubscribesElsewhereAfterItsNodeHasFailed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, failing, others := startFailingNode(t, 3)
		c := newCallers(t)
		l, client := newBalancer(t, []*bourse.Broker{failing.broker, others[0].broker})
		brokertest.Send(t, client, "idle", "job")
		l.node.Store(1)
		seam.Fail(failing.node, errors.New("a test"))
		c.ok(brokertest.Next(t, brokertest.Consume(t, client, "idle", 1)).AckSync(c.ctx))
		require.Error(t, failing.broker.Close())
	})
}
