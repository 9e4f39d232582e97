package cluster

// Goal: nodes that die together cost a delivery one failure, not one for each of them. Method: each node has a consumer, so that a
// requeued message would go from one dead consumer to the next. A new consumer then reads the count of failures.

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

// kill stops an instance as if it had crashed, and returns the configuration for its next start. That has a copy of the directory, since
// the broker takes half a lease to close.
func (in *instance) kill(t *testing.T) replicate.Config {
	partsOf(in.node).host.NodeHost().Close()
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
		simulateSample(t, 7, fmt.Sprintf("%+v", cut), func(t *testing.T) {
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

			var configs []replicate.Config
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

// deaths is one way in which two of five nodes die, each with a delivery.
type deaths struct {
	gap      time.Duration    // between the two
	restarts [2]time.Duration // how long each stays down; 0: for good
	leader   int              // which of them leads the queue and the metadata group; 2: neither
}

// The first node's session ends with its restart or its lease. The second node is dead by then, so no program gets a message twice.
func TestDeathsInAnyOrderCountOneFailure(t *testing.T) {
	const s = time.Second
	var all []deaths
	for _, gap := range []time.Duration{0, 3 * s, 7 * s} {
		for _, first := range []time.Duration{0, gap + s/10, gap + 2*s} {
			for _, second := range []time.Duration{0, s / 10, 4 * s} {
				for leader := range 3 {
					all = append(all, deaths{gap: gap, restarts: [2]time.Duration{first, second}, leader: leader})
				}
			}
		}
	}
	for i, d := range all {
		if *long || i%testenv.Quick(70, 14) == 11 {
			simulateCase(t, fmt.Sprintf("%+v", d), d.countOneFailure)
		}
	}
}

func (d deaths) countOneFailure(t *testing.T) {
	r, ctx := newMachineRoom(t, 5, 5), ctxOf(t)
	all := r.form()
	b := all[4].broker
	r.ok(b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: time.Hour}))
	r.lead(all[d.leader], 1)
	r.lead(all[d.leader], r.groupOf("q"))
	for _, in := range all[:2] {
		sub, err := in.broker.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 10})
		r.ok(err)
		t.Cleanup(func() { _ = sub.Close() })
	}
	for range 2 {
		_, err := b.Enqueue(ctx, "q", bourse.Message{})
		r.ok(err)
	}

	var restarting sync.WaitGroup
	for i, pause := range []time.Duration{0, d.gap} {
		time.Sleep(pause)
		if cfg := r.crash(all[i]); d.restarts[i] != 0 {
			restarting.Go(func() {
				time.Sleep(d.restarts[i])
				r.run(cfg)
			})
		}
	}
	restarting.Wait()
	until(t, "the consumers of the dead nodes are gone", func() bool {
		passes(r.base.RTT)
		stats, err := b.CurrentStats(ctx, "q")
		return err == nil && stats.Consumers == 0
	})

	sub, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	r.ok(err)
	for range 2 {
		got, err := sub.Next(ctx)
		r.ok(err)
		require.Equal(t, 1, got.Failures)
		r.ok(got.AckSync(ctx))
	}
}

// One of the two nodes is dead whenever the other restarts, so there is always a reason to wait.
func TestNodesThatCrashInTurnHoldNoMessageForEver(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		r, ctx := newMachineRoom(t, 5, 5), ctxOf(t)
		all := r.form()
		r.ok(all[4].broker.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: time.Hour}))
		r.lead(all[4], 1)
		r.lead(all[4], r.groupOf("q"))
		subscribe := func(in *instance, priority int) *bourse.Subscription {
			sub, err := in.broker.Subscribe(ctx, "q", bourse.SubscribeOptions{Priority: priority})
			r.ok(err)
			t.Cleanup(func() { _ = sub.Close() })
			return sub
		}
		subscribe(all[0], 0)
		_, err := all[4].broker.Enqueue(ctx, "q", bourse.Message{})
		r.ok(err)
		subscribe(all[1], 0)
		healthy := subscribe(all[4], 1)

		down, up := r.crash(all[0]), all[1]
		for range 4 {
			next := r.crash(up)
			up = r.run(down)
			down = next
			subscribe(up, 0)
			passes(6 * time.Second)
		}

		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		d, err := healthy.Next(brief)
		r.ok(err)
		require.Equal(t, 1, d.Failures)
	})
}
