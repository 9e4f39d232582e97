package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
)

// Goal: show what it costs to spread one load over many queues, and to declare them. Method: callers publish 1 KiB through a topic exchange
// to a random queue, and wait for each confirm. Each queue has a worker. Rounds alternate between all queues and one queue of other
// brokers, and -benchtime Nx says how many pairs there are.

const (
	wideCallers = 256
	wideRound   = 2 * time.Second
)

// wideLoad is brokers with default settings, and their queues.
type wideLoad struct {
	nodes   []*replicate.Node
	brokers []*bourse.Broker
	queues  int
	handled atomic.Int64
}

// startWide starts a single process, or a cluster.
func startWide(b *testing.B, size int) *wideLoad {
	w := &wideLoad{brokers: make([]*bourse.Broker, size)}
	dirs, join := make([]string, size), make([]string, size)
	for i := range size {
		dirs[i] = b.TempDir()
		join[i] = freeAddress(b)
	}
	if size > 1 {
		w.nodes = make([]*replicate.Node, size)
	}
	together(size, func(i int) {
		opts := bourse.Options{Dir: dirs[i]}
		var err error
		if size > 1 {
			cfg := replicate.Config{Dir: dirs[i], Listen: join[i], Join: join, Expect: size, Secret: strings.Repeat("3f9a17c2", 8)}
			w.nodes[i], err = replicate.Start(cfg)
			benchMust(err)
			opts = bourse.Options{Engine: w.nodes[i]}
		}
		w.brokers[i], err = bourse.NewBroker(b.Context(), opts)
		benchMust(err)
	})
	benchMust(w.brokers[0].Declare(b.Context(), bourse.Exchange{Name: "x", Kind: bourse.Topic}))
	return w
}

func (w *wideLoad) close() {
	together(len(w.brokers), func(i int) { benchMust(w.brokers[i].Close()) })
}

func (w *wideLoad) addQueues(ctx context.Context, queues int) {
	w.queues = queues
	handle := func(context.Context, *bourse.Delivery) error {
		w.handled.Add(1)
		return nil
	}
	for i := range queues {
		broker, name := w.brokers[i%len(w.brokers)], fmt.Sprint("q", i)
		benchMust(broker.Declare(ctx, bourse.Queue{Name: name}, bourse.Binding{Exchange: "x", Queue: name, Key: name + ".*"}))
		_, err := broker.StartWork(ctx, name, handle, bourse.WorkOptions{Concurrency: max(4, 64/queues), AutoPrefetch: true})
		benchMust(err)
	}
}

// round returns the jobs per second, until the last one is handled.
func (w *wideLoad) round(ctx context.Context) float64 {
	var published atomic.Int64
	before, begin, body := w.handled.Load(), time.Now(), make([]byte, 1024)
	together(wideCallers, func(i int) {
		for time.Since(begin) < wideRound {
			m := bourse.Message{Exchange: "x", RoutingKey: fmt.Sprint("q", rand.N(w.queues), ".a"), Body: body}
			benchMust(w.brokers[i%len(w.brokers)].Publish(ctx, m))
			published.Add(1)
		}
	})
	for w.handled.Load()-before < published.Load() {
		time.Sleep(time.Millisecond)
	}
	return float64(published.Load()) / time.Since(begin).Seconds()
}

// entries returns the number of Raft entries so far.
func (w *wideLoad) entries() (sum uint64) {
	if len(w.nodes) > 0 {
		for _, l := range partsOf(w.nodes[0]).groups.AllHosted() {
			sum += l.AppliedIndex()
		}
	}
	return sum
}

func BenchmarkManyQueues(b *testing.B) {
	for _, c := range []struct{ nodes, queues int }{{1, 3000}, {3, 30}, {3, 3000}} {
		b.Run(fmt.Sprintf("nodes=%d/queues=%d", c.nodes, c.queues), func(b *testing.B) {
			one, many := startWide(b, c.nodes), startWide(b, c.nodes)
			defer one.close()
			defer many.close()
			one.addQueues(b.Context(), 1)
			many.addQueues(b.Context(), c.queues)
			entries := many.entries()
			var ofOne, ofMany, shares []float64
			for i := 0; b.Loop(); i++ {
				ofOne = append(ofOne, one.round(b.Context()))
				ofMany = append(ofMany, many.round(b.Context()))
				shares = append(shares, ofMany[i]/ofOne[i])
			}
			b.ReportMetric(median(ofOne), "one-jobs/s")
			b.ReportMetric(median(ofMany), "many-jobs/s")
			b.ReportMetric(median(shares), "many/one")
			b.ReportMetric(float64(many.entries()-entries)/float64(many.handled.Load()), "entries/job")
		})
	}
}

// BenchmarkFirstDeclarations measures 30 declarations, one by one, in a new cluster.
func BenchmarkFirstDeclarations(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		w := startWide(b, 3)
		b.StartTimer()
		for i := range 30 {
			benchMust(w.brokers[0].Declare(b.Context(), bourse.JobQueue(fmt.Sprint("q", i))))
		}
		b.StopTimer()
		w.close()
		b.StartTimer()
	}
}
