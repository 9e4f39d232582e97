package admin_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

var (
	browseMost = flag.Duration("browse.most", 0, "BenchmarkBrowse fails if the median page takes longer")
	watchMost  = flag.Float64("watch.most", 1, "BenchmarkWatch fails if watching takes a larger share of the rate")
	watchRound = flag.Duration("watch.round", 2*time.Second, "length of a round of BenchmarkWatch, in which the page polls once")
)

func medianOf(all []float64) float64 {
	slices.Sort(all)
	return (all[len(all)/2] + all[(len(all)-1)/2]) / 2
}

func jobsFor(queue string, n int) []bourse.Message {
	ms := make([]bourse.Message, n)
	for i := range ms {
		ms[i] = bourse.Message{
			RoutingKey: queue, Headers: map[string]any{"tenant": "acme", "attempt": i},
			Body: fmt.Appendf(nil, `{"order":%d,"text":"%0230x"}`, i, i),
		}
	}
	return ms
}

// BenchmarkBrowse asks for pages of 1,000 messages all over a queue of a million, in a directory that was opened anew.
func BenchmarkBrowse(b *testing.B) {
	opts := bourse.Options{Dir: b.TempDir()}
	broker := brokertest.Open(b, opts, bourse.Queue{Name: "q"})
	var starts []string
	for ms := jobsFor("q", 1000); len(starts) < 1000; starts = append(starts, "") {
		require.NoError(b, broker.PublishBatch(b.Context(), ms))
	}
	for m, err := range broker.Browse(b.Context(), "q", bourse.BrowseOptions{Limit: 999_000}) {
		require.NoError(b, err)
		if m.Seq%1000 == 0 {
			starts[m.Seq/1000] = "&after=" + m.Token()
		}
	}
	require.NoError(b, broker.Close())
	h := admin.Handler(brokertest.Open(b, opts), admin.Options{BehindLogin: true})
	var took []float64
	for i := 0; b.Loop(); i++ {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/queues/q/messages?limit=1000"+starts[i*333%1000], nil)
		start := time.Now()
		h.ServeHTTP(w, r)
		took = append(took, time.Since(start).Seconds()*1000)
		require.Contains(b, string(w.Body.Bytes()[:100]), `"scanned":1000,`)
	}
	median := medianOf(took)
	b.ReportMetric(median, "ms/median-page")
	b.ReportMetric(slices.Max(took), "ms/slowest-page")
	if *browseMost > 0 && median > browseMost.Seconds()*1000 {
		b.Errorf("a page takes %.1f ms, want at most %v", median, *browseMost)
	}
}

// BenchmarkWatch compares the throughput of a broker without a handler to that of a broker whose web UI is open. One iteration is one pair
// of rounds. Each watched round has a sample for the charts, and all requests that any view of the web UI polls.
func BenchmarkWatch(b *testing.B) {
	for _, queues := range []int{10, bourse.MaxQueues} {
		b.Run(fmt.Sprint("queues=", queues), func(b *testing.B) {
			var ds []bourse.Declaration
			for i := range queues {
				ds = append(ds, bourse.Queue{Name: fmt.Sprint("q", i)})
			}
			broker := brokertest.Open(b, bourse.Options{Dir: b.TempDir()}, ds...)
			for i := 1; i < queues; i++ {
				broker.PublishAsync(b.Context(), bourse.Message{RoutingKey: fmt.Sprint("q", i)})
			}
			sub := brokertest.Consume(b, broker, "q0", 4000)
			var costs, alone []float64
			for i := 0; b.Loop(); i++ {
				var rate [2]float64
				for _, with := range []int{i % 2, 1 - i%2} {
					runtime.GC() // which also ends the handler of the last round
					var watching sync.WaitGroup
					if with == 1 {
						watching.Go(func() { watchOnce(b, broker) })
					}
					rate[with] = cycleRate(b, broker, sub)
					watching.Wait()
				}
				costs = append(costs, 1-rate[1]/rate[0])
				alone = append(alone, rate[0])
			}
			cost := medianOf(costs)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(medianOf(alone), "msgs/s")
			b.ReportMetric(100*cost, "%cost")
			b.ReportMetric(100*(costs[len(costs)*3/4]-costs[len(costs)/4]), "%iqr")
			if cost > *watchMost {
				b.Errorf("watching takes %.3f of the rate, want at most %.3f", cost, *watchMost)
			}
		})
	}
}

func watchOnce(b *testing.B, broker *bourse.Broker) {
	server := httptest.NewServer(admin.Handler(broker, admin.Options{BehindLogin: true}))
	defer server.Close()
	<-time.After(*watchRound * 3 / 5) // so that the requests cannot share the figures of the sample
	for _, path := range []string{"/overview", "/queues?sort=problems", "/queues/q0", "/queues/q0/messages", "/queues/q0/summary"} {
		answer, err := server.Client().Get(server.URL + path)
		if err != nil {
			b.Error(err)
			return
		}
		if _, err := io.Copy(io.Discard, answer.Body); err != nil || answer.StatusCode != http.StatusOK {
			b.Errorf("%s: %s, %v", path, answer.Status, err)
		}
		answer.Body.Close()
	}
}

// cycleRate is how many messages a second are published, delivered and acked in one round.
func cycleRate(b *testing.B, broker *bourse.Broker, sub *bourse.Subscription) float64 {
	ms, start := jobsFor("q0", 500), time.Now()
	sent := make(chan struct{}, 16) // enough under way that the processors set the rate, and not the wait for a sync
	go func() {                     // ends with the round, and closes sent
		defer close(sent)
		for time.Since(start) < *watchRound {
			for _, m := range ms {
				broker.PublishAsync(context.Background(), m)
			}
			sent <- struct{}{}
		}
	}()
	n := 0
	for range sent {
		for range ms {
			d, err := sub.Next(context.Background())
			if err == nil {
				err = d.Ack()
			}
			n++
			if err != nil {
				b.Fatal(err)
			}
		}
	}
	return float64(n) / time.Since(start).Seconds()
}
