package admin_test

// Goal: MetricsWith validates and passes on its options. Package prometheus has the tests of the metrics themselves.

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/admin/internal/prometheus"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestMetricsRefusals(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	for _, most := range []int{-2, bourse.MaxQueues + 1} {
		_, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: most})
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, "MetricsOptions.MaxQueues")
	}
	h, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: bourse.NoLimit})
	require.NoError(t, err)
	status := func(method string) int {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, "/", nil))
		return w.Code
	}
	require.Equal(t, []int{200, 405}, []int{status(http.MethodHead), status(http.MethodPost)})
	require.NoError(t, b.Close())
	require.Equal(t, http.StatusServiceUnavailable, status(http.MethodGet))
}

func TestMetricsWhichQueuesHaveSeries(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "job.a"}, bourse.Queue{Name: "job.b"}, bourse.Queue{Name: "reply"})
	h, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: 1, Prefixes: []string{"job."}})
	require.NoError(t, err)
	brokertest.Send(t, b, "job.a", "1")
	brokertest.Send(t, b, "job.b", "1", "2")
	brokertest.Send(t, b, "reply", "1", "2", "3")
	admintest.Scrape(t, h).Has(t, map[string]float64{
		`queue_messages_ready{queue="job.b"}`: 2, `queue_messages_ready{queue="bourse.other"}`: 4, `queues_without_series`: 2,
		`queue_messages_ready{queue="bourse.parked"}`: 0,
	})
	brokertest.Send(t, b, "job.a", "2", "3", "4")
	admintest.Scrape(t, h).Has(t, map[string]float64{`queue_messages_ready{queue="job.b"}`: 2}) // it keeps its place

	brokertest.Send(t, b, "job.b", "3")
	require.NoError(t, b.Delete(t.Context(), bourse.Queue{Name: "job.b"}))
	s := admintest.Scrape(t, h)
	require.NotContains(t, s.Text, "job.b")
	s.Has(t, map[string]float64{
		`queue_messages_ready{queue="job.a"}`: 4, `queue_messages_published_total{queue="job.a"}`: 0,
		`queue_messages_published_total{queue="bourse.other"}`: 8, `global_messages_routed_total`: 10,
	})

	require.NoError(t, b.Delete(t.Context(), bourse.Queue{Name: "job.a"}))
	require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "job.a"}))
	brokertest.Send(t, b, "job.a", "1")
	// A new queue of the same name continues the series.
	admintest.Scrape(t, h).Has(t, map[string]float64{`queue_messages_published_total{queue="job.a"}`: 1})
}

func TestDocumentedLabelIsTheWrittenOne(t *testing.T) {
	require.Equal(t, prometheus.OtherQueues, admin.OtherQueues)
}
