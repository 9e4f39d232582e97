package replicate

// Goal: nodes that die together cost a delivery one failure, not one for each of them. Method: each node has a consumer, so that a
// requeued message would go from one dead consumer to the next. A new consumer then reads the count of failures.

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// kill stops an instance as if it had crashed, and returns the configuration for its next start. That has a copy of the directory, since
// the broker takes half a lease to close.
func (in *instance) kill(t *testing.T) Config {
	in.node.host.NodeHost().Close()
	var closing sync.WaitGroup
	closing.Go(in.stop)
	t.Cleanup(closing.Wait)
	synctest.Wait()
	cfg := in.cfg
	cfg.Dir = copyOfDir(t, cfg.Dir)
	return cfg
}

func TestNodesThatDieTogetherCountOneFailure(t *testing.T) {
	for _, cut := range []struct {
		nodes, die, back int
		outage           time.Duration
	}{
		{nodes: 3, die: 3, back: 3},
		{nodes: 3, die: 3, back: 2},
		{nodes: 3, die: 3, back: 2, outage: time.Minute},
		{nodes: 3, die: 2, back: 1, outage: 5 * time.Second},
		{nodes: 5, die: 2},
	} {
		simulateCase(t, fmt.Sprintf("%+v", cut), func(t *testing.T) {
			c, ctx := newJoinCluster(t, cut.nodes, cut.nodes), ctxOf(t)
			all := c.form()
			c.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: time.Hour}))
			for _, in := range all[:cut.die] {
				sub, err := in.broker.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 10})
				c.ok(err)
				t.Cleanup(func() { _ = sub.Close() })
			}
			for range cut.die {
				_, err := all[0].broker.Enqueue(ctx, "q", bourse.Message{})
				c.ok(err)
			}

			var configs []Config
			for _, in := range all[:cut.die] {
				configs = append(configs, in.kill(t))
			}
			time.Sleep(cut.outage)
			together(cut.back, func(i int) { all[i] = c.run(configs[i]) })
			b := slices.Delete(all, cut.back, cut.die)[0].broker
			until(t, "the consumers of the dead nodes are gone", func() bool {
				stats, err := b.CurrentStats(ctx, "q")
				return err == nil && stats.Consumers == 0
			})

			sub, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			c.ok(err)
			for range cut.die {
				d, err := sub.Next(ctx)
				c.ok(err)
				require.Equal(t, 1, d.Failures)
				c.ok(d.AckSync(ctx))
			}
		})
	}
}
