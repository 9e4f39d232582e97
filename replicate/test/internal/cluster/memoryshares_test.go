package cluster

// Goal: across nodes too, the queue that fills the memory pays for it, and handlers drain a backlog at the memory limit.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestAStuckSubscriberEndsOnlyItsOwnLocalQueue(t *testing.T) {
	const messages = 400
	simulate(t, func(t *testing.T) {
		r := newLocalRoom(t, func(r *machineRoom) { r.memoryLimit = localMemoryLimit })
		all := bourse.Exchange{Name: "all", Kind: bourse.Fanout}
		for _, name := range []string{"stuck", "healthy"} {
			r.declare(bourse.Queue{Name: name})
			r.ok(r.owner.broker.Declare(r.ctx, all, bourse.Binding{Exchange: "all", Queue: name}))
		}
		stuck, healthy := r.subscribe(r.owner, "stuck"), r.subscribe(r.owner, "healthy")
		body := make([]byte, 64<<10)
		published := make(chan error, 1)
		go func() { // ends once the stuck queue has
			var err error
			for i := 0; i < messages && err == nil; i++ {
				err = r.sender.broker.Publish(r.ctx, bourse.Message{Exchange: "all", Body: body, Transient: true})
			}
			published <- err
		}()
		for range messages {
			r.ok(r.next(healthy, string(body)).Ack())
		}
		r.ok(<-published)
		require.ErrorIs(t, stuck.Err(), bourse.ErrQueueGone)
		require.ErrorIs(t, stuck.Err(), bourse.ErrMemoryFull)
	})
}

// The usage of the host is reported to its gate, which saves hundreds of thousands of jobs.
func TestHandlersOfOtherNodesUseTheReserveOfAFullHost(t *testing.T) {
	const jobs = 20
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 3, 1, 1)
		ctx := ctxOf(t)
		c.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "first", AtomicSet: "all"}, bourse.Queue{Name: "long", AtomicSet: "all"}))
		c.ok(all[0].broker.PauseMoves(ctx, true))
		c.settle(all...)
		hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "long"))
		host, proxying := hosts[0].broker, proxies[0].broker
		brokertest.Backlog(t, host, jobs, bourse.Message{}, "first")
		brokertest.Backlog(t, host, model.LongBacklogMessages, bourse.Message{}, "long")
		gate := &backend.PartsOf(host).Backend.(*embedded.Broker).Gate
		limit := gate.Limit()
		gate.AddUsage(model.MemoryUsage{Messages: limit})
		passes(time.Second)
		exhausting := model.MemoryUsage{Messages: limit, Count: limit}
		gate.AddUsage(exhausting)
		passes(time.Second)

		m := bourse.Message{RoutingKey: "long"}
		var done atomic.Int64
		_, err := proxying.StartWork(ctx, "first", func(ctx context.Context, _ *bourse.Delivery) error {
			defer done.Add(1)
			return proxying.Publish(ctx, m)
		}, bourse.WorkOptions{})
		c.ok(err)
		passes(time.Second)
		require.Zero(t, done.Load(), "the reserve is used up")
		gate.AddUsage(model.MemoryUsage{}.Minus(exhausting))
		c.statsOf(hosts[0], "long", func(s bourse.QueueStats) bool { return s.Ready == model.LongBacklogMessages+jobs })
		_, err = proxying.TryPublish(ctx, m)
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
	})
}
