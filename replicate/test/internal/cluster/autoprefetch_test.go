package cluster

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: WorkOptions.AutoPrefetch saves the round trip wherever the Work runs. Method: one handler that does nothing, on a network with a
// latency, in virtual time.

// hopsForJobs returns for how many hops of the network a Work on b runs until it has handled n new jobs.
func hopsForJobs(c *callers, b *bourse.Broker, n int) int {
	c.ok(b.PublishBatch(c.ctx, slices.Repeat([]bourse.Message{{RoutingKey: c.q}}, n)))
	working, stop := context.WithCancel(c.ctx)
	defer stop()
	var handled atomic.Int32
	var took time.Duration
	began := time.Now()
	c.ok(b.Work(working, c.q, func(context.Context, *bourse.Delivery) error {
		if int(handled.Add(1)) == n {
			took = time.Since(began)
			stop()
		}
		return nil
	}, bourse.WorkOptions{AutoPrefetch: true}))
	c.equal("true", int(handled.Load()) == n)
	return int(took / simnet.Latency)
}

func TestAutoPrefetchSavesTheRoundTrip(t *testing.T) {
	eachPlacement(t, func(t *testing.T, c *callers) {
		c.declare(bourse.Queue{Name: c.q})
		for _, b := range append(slices.Clone(c.all), clientOf(t, serveAt(t, c.all[0]))) {
			hops := hopsForJobs(c, b, 400)
			t.Log(hops, "hops")
			c.equal("true", hops < 200) // without a lookahead, each job takes at least two
		}
	})
}

func TestAPoolThatWaitsForRoundTripsSaysSo(t *testing.T) {
	for name, x := range map[string]struct {
		opts   bourse.WorkOptions
		takes  time.Duration
		rate   int
		advice int
	}{
		"short jobs":   {advice: 1},
		"long jobs":    {takes: 20 * time.Millisecond},
		"a rate":       {rate: 50},
		"AutoPrefetch": {opts: bourse.WorkOptions{AutoPrefetch: true}},
	} {
		simulateSample(t, 3, name, func(t *testing.T) {
			const jobs = 600 // enough for the advice to be due twice
			b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
			c := newCallers(t)
			c.ok(b.start())
			t.Cleanup(func() { b.closeAll(t) })
			var log lockedBuffer
			together(len(b.nodes), func(i int) {
				var err error
				b.all[i], err = bourse.NewBroker(c.ctx, bourse.Options{Engine: b.nodes[i], Logger: slog.New(slog.NewTextHandler(&log, nil))})
				assert.NoError(t, err)
			})
			c.ok(b.at(0).Declare(c.ctx, bourse.Queue{Name: c.q, Rate: bourse.Rate{Deliveries: x.rate}}))
			c.ok(b.at(0).PublishBatch(c.ctx, slices.Repeat([]bourse.Message{{RoutingKey: c.q}}, jobs)))
			testkit.NetworkOf(t).Delay(testkit.Localhost, testkit.Localhost, time.Millisecond)
			working, stop := context.WithCancel(c.ctx)
			defer stop()
			var handled atomic.Int32
			c.ok(b.at(0).Work(working, c.q, func(context.Context, *bourse.Delivery) error {
				time.Sleep(x.takes)
				if handled.Add(1) == jobs {
					stop()
				}
				return nil
			}, x.opts))
			synctest.Wait()
			require.Equal(t, x.advice, strings.Count(log.text(), "WorkOptions.AutoPrefetch"), log.text())
		})
	}
}
