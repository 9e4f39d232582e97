package prometheus_test

// Goal: scrapes cost a busy broker nothing that could be told from noise. Method: the time of one scrape; and pairs of rounds, of which one
// has a scrape beside it. A round takes about a second, so that is many times as often as Prometheus is usually set to ask.

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func BenchmarkScrape(b *testing.B) {
	for _, queues := range []int{10, bourse.MaxQueues - 1} {
		prepare := func(b *testing.B) (_ *bourse.Broker, scrape func() int) {
			broker := brokerWithQueues(b, bourse.Options{Dir: b.TempDir()}, queues)
			h := newHandler(broker)
			return broker, func() int {
				w := httptest.NewRecorder()
				h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
				return w.Body.Len()
			}
		}
		b.Run(fmt.Sprintf("queues=%d/alone", queues), func(b *testing.B) {
			_, scrape := prepare(b)
			size := scrape()
			for b.Loop() {
				scrape()
			}
			b.ReportMetric(float64(size), "bytes")
		})
		b.Run(fmt.Sprintf("queues=%d/beside", queues), func(b *testing.B) {
			const messages = 1_000_000
			broker, scrape := prepare(b)
			brokertest.Pairs(b, messages, 1, func(with bool) {
				brokertest.Pass(b, broker, "0", messages/2)
				var scraping sync.WaitGroup
				if with {
					scraping.Go(func() { scrape() })
				}
				brokertest.Pass(b, broker, "0", messages/2)
				scraping.Wait()
			})
		})
	}
}

// brokerWithQueues has the queues "0", "1" and so on, with a message in each but the first.
func brokerWithQueues(t testing.TB, opts bourse.Options, queues int) *bourse.Broker {
	var ds []bourse.Declaration
	var ms []bourse.Message
	for i := range queues {
		ds = append(ds, bourse.Queue{Name: fmt.Sprint(i)})
		ms = append(ms, bourse.Message{RoutingKey: fmt.Sprint(i)})
	}
	b := brokertest.Open(t, opts, ds...)
	require.NoError(t, b.PublishBatch(t.Context(), ms[1:]))
	return b
}
