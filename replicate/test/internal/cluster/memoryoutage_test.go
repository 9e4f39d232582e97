package cluster

// Goal: a node whose memory is full of failed jobs gives its allowance only to those queues of other nodes that do not fail. Method: the
// queues at the host are real. The outage of the proxy is reported to its gate, which saves tens of thousands of jobs.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// proxyInOutage returns the host of the queues "mail" and "other", and a node in an outage that stores neither.
func proxyInOutage(t *testing.T) (c *cluster, host, proxying *instance) {
	const ownQueue model.QueueID = 1000 // no declared queue has this ID
	c, all := placedCluster(t, 3, 1, 1)
	mail := bourse.Queue{Name: "mail", AtomicSet: "all", Retry: bourse.Backoff{Min: time.Hour}}
	c.ok(all[0].broker.Declare(ctxOf(t), mail, bourse.Queue{Name: "other", AtomicSet: "all"}))
	c.ok(all[0].broker.PauseMoves(ctxOf(t), true))
	c.settle(all...)
	hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "mail"))
	c.ok(proxies[0].broker.Publish(ctxOf(t), bourse.Message{RoutingKey: "other", Mandatory: true}))

	gate := &backend.PartsOf(proxies[0].broker).Backend.(*embedded.Broker).Gate
	gate.AddUsage(model.MemoryUsage{Messages: gate.Usage().Limit})
	gate.Reclassify(ownQueue, model.BacklogShort, model.BacklogFailing)
	require.True(t, gate.MemoryFull())
	return c, hosts[0], proxies[0]
}

func TestAProxyInAnOutageBlocksOnlyFailingQueues(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, host, proxying := proxyInOutage(t)
		ctx := ctxOf(t)
		mail, other := bourse.Message{RoutingKey: "mail"}, bourse.Message{RoutingKey: "other"}
		brokertest.Backlog(t, host.broker, model.LongBacklogMessages-1, bourse.Message{}, "mail")
		_, err := host.broker.StartWork(ctx, "mail", func(context.Context, *bourse.Delivery) error {
			return errors.New("the mail server is down")
		}, bourse.WorkOptions{Concurrency: 256})
		c.ok(err)
		c.statsOf(host, "mail", func(s bourse.QueueStats) bool { return s.Retrying > 0 })
		require.NoError(t, proxying.broker.Publish(ctx, mail), "the queue is still short")

		_, err = proxying.broker.TryPublish(ctx, mail)
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		require.ErrorIs(t, proxying.broker.PublishAtomic(brief, []bourse.Message{other, mail}), bourse.ErrMemoryFull)
		c.ok(proxying.broker.Publish(ctx, other))
		c.ok(proxying.broker.PublishAtomic(ctx, []bourse.Message{other}))
	})
}

func TestAProxyInAnOutageKeepsTheDeadlineOfAPublish(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const latency = 150 * time.Millisecond
		_, _, proxying := proxyInOutage(t)
		network := testkit.NetworkOf(t)
		network.Delay(testkit.Localhost, testkit.Localhost, latency)
		defer network.Heal()
		brief, cancel := context.WithTimeout(t.Context(), latency/3)
		defer cancel()
		began := time.Now()
		err := proxying.broker.Publish(brief, bourse.Message{RoutingKey: "other"})
		require.Less(t, time.Since(began), latency)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, bourse.ErrMemoryFull, "it was not admitted without the reply of the host")
	})
}
