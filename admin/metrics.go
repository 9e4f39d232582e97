package admin

import (
	"cmp"
	"fmt"
	"net/http"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/prometheus"
)

// OtherQueues is the value of the label "queue" under which all queues without their own series are aggregated. It is not a valid queue
// name.
const OtherQueues = "bourse.other"

// DefaultMetricsQueues is the default of MetricsOptions.MaxQueues.
const DefaultMetricsQueues = 100

// MetricsOptions configures MetricsWith. It limits cardinality by choosing which queues get their own time series. bourse.ParkingQueue
// always does, and does not count towards the limit.
//
// A queue keeps its series until it is deleted. A free slot goes to the queue that has received the most messages. All other queues are
// aggregated under OtherQueues.
type MetricsOptions struct {
	// MaxQueues is the maximum number of queues with their own series, 85 per queue. The default is DefaultMetricsQueues. The upper limit
	// is bourse.MaxQueues, which bourse.NoLimit also selects.
	MaxQueues int
	// Prefixes, if not empty, gives their own series only to queues whose names start with one of these prefixes.
	Prefixes []string
	// AMQP, if not nil, adds the metrics of this server's connections, which expose the names of its virtual hosts.
	AMQP AMQPServer
}

// Metrics returns a handler that serves the metrics of b in the Prometheus text format, on any path:
//
//	mux.Handle("GET /metrics", admin.Metrics(b))
//
// It exposes the names of queues, schedules, job kinds and clients, but no message content. It has no authentication, starts no goroutine
// that outlives a request, and is safe for concurrent use. It returns status 503 after b is closed, and while a broker from package remote
// has no server. Create it once and reuse it, because it remembers which queues have their own series.
//
// If b has an outbox.Box, a scrape also queries that table, at most once a second, and waits up to two seconds for it.
//
// docs/reference/metrics.md lists the metrics.
func Metrics(b *bourse.Broker) http.Handler {
	return prometheus.NewHandler(b, prometheus.Options{MaxQueues: DefaultMetricsQueues})
}

// MetricsWith is like Metrics, with options. The error is a *bourse.InvalidError.
func MetricsWith(b *bourse.Broker, opts MetricsOptions) (http.Handler, error) {
	if opts.MaxQueues == bourse.NoLimit {
		opts.MaxQueues = bourse.MaxQueues
	}
	if opts.MaxQueues < 0 || opts.MaxQueues > bourse.MaxQueues {
		return nil, &bourse.InvalidError{
			Field: "MetricsOptions.MaxQueues", Reason: fmt.Sprintf("%d, must be 0 to %d, or NoLimit", opts.MaxQueues, bourse.MaxQueues),
		}
	}
	maxQueues := cmp.Or(opts.MaxQueues, DefaultMetricsQueues)
	return prometheus.NewHandler(b, prometheus.Options{MaxQueues: maxQueues, Prefixes: opts.Prefixes, AMQP: opts.AMQP}), nil
}
