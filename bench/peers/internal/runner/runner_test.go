package runner

// Goal: no sample passes that cannot have been measured with the delays of its run. Method: fake samples, for rows of the catalog.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/system"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

func TestCheckDelays(t *testing.T) {
	rows := map[string]system.Row{}
	for _, setup := range system.Catalog {
		for _, row := range setup.Rows {
			rows[row.Name] = row
		}
	}
	for _, c := range []struct {
		system, workload string
		fsyncs           int64
		p50              float64
		want             string
	}{
		{"rabbitmq", results.W4, 1, 0.002, ""},
		{"rabbitmq", results.W4, 0, 0.002, "neither fsync nor fdatasync"},
		{"rabbitmq", results.W4, 1, 0.001, "the delays alone take 2ms"},
		{"rabbitmq", results.W5, 1, 0.001, ""},
		{"rabbitmq", results.Idle, 0, 0.002, ""},
		{"nats", results.W4, 0, 0.001, ""},
		{"bourse", results.W5, 1, 0.001, "the delays alone take 2ms"},
		{"bourse", results.W4, 1, 0.002, ""},
		{"bourse3", results.W4, 1, 0.005, "the delays alone take 6ms"},
		{"bourse-remote", results.W4, 1, 0.005, "the delays alone take 6ms"},
	} {
		err := checkDelays(results.Delays{Fsync: 2 * time.Millisecond, Hop: 3 * time.Millisecond},
			task{row: rows[c.system], workload: workload.Workload{Name: c.workload}},
			results.Sample{Fsyncs: c.fsyncs, Latency: &results.Latency{P50: c.p50}})
		if c.want == "" {
			require.NoError(t, err, c)
		} else {
			require.ErrorContains(t, err, c.want, c)
		}
	}
}
