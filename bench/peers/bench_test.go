package main

// The workloads as Go benchmarks, for benchstat. Each iteration is one round on a system that is started for it:
//
//	go test -run '^$' -bench W2 -count 6 | benchstat -col /system -

import (
	"flag"
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/system"
)

var benchSizes sizes

func init() { benchSizes.register(flag.CommandLine) }

// unit is a metric as the output shows it.
type unit struct {
	name   string
	metric results.Metric
}

// nanoseconds converts a metric in seconds, of which the output would keep too few digits. benchstat converts it back.
func nanoseconds(name string, m results.Metric) unit {
	return unit{name, func(s results.Sample) float64 { return m(s) * 1e9 }}
}

var (
	throughputs = []unit{
		{"msgs/s", results.Rate}, nanoseconds("cpu-ns/msg", results.CPU), nanoseconds("server-cpu-ns/msg", results.ServerCPU),
	}
	latencies = append([]unit{
		nanoseconds("p50-ns", results.P50), nanoseconds("p99-ns", results.P99), nanoseconds("p99.9-ns", results.P999),
	}, throughputs...)
	jobFigures = []unit{{"handled/s", results.Rate}, {"enqueued/s", results.PublishRate}, nanoseconds("mean-ns", results.Mean)}
)

func BenchmarkW1(b *testing.B)       { benchmark(b, results.W1, throughputs...) }
func BenchmarkW2(b *testing.B)       { benchmark(b, results.W2, throughputs...) }
func BenchmarkW3(b *testing.B)       { benchmark(b, results.W3, throughputs...) }
func BenchmarkW4(b *testing.B)       { benchmark(b, results.W4, latencies...) }
func BenchmarkW4Leader(b *testing.B) { benchmark(b, results.W4Leader, latencies...) }
func BenchmarkW4Paced(b *testing.B)  { benchmark(b, results.W4Paced, latencies...) }
func BenchmarkW5(b *testing.B)       { benchmark(b, results.W5, latencies...) }

func BenchmarkDead(b *testing.B)     { benchmark(b, results.Dead, throughputs...) }
func BenchmarkQueues1(b *testing.B)  { benchmark(b, results.Queues1, throughputs...) }
func BenchmarkQueues30(b *testing.B) { benchmark(b, results.Queues30, throughputs...) }

func BenchmarkHandlers1(b *testing.B)  { benchmark(b, results.Handlers1, jobFigures...) }
func BenchmarkHandlers8(b *testing.B)  { benchmark(b, results.Handlers8, jobFigures...) }
func BenchmarkHandlers64(b *testing.B) { benchmark(b, results.Handlers64, jobFigures...) }
func BenchmarkCallers8(b *testing.B)   { benchmark(b, results.Callers8, jobFigures...) }
func BenchmarkCallers64(b *testing.B)  { benchmark(b, results.Callers64, jobFigures...) }

func BenchmarkBacklog(b *testing.B) {
	benchmark(b, results.Backlog,
		unit{"fill-msgs/s", results.Rate}, unit{"drain-msgs/s", results.DrainRate}, unit{"B/msg", results.BytesEach})
}

func BenchmarkDeclare(b *testing.B) {
	benchmark(b, results.Declare, nanoseconds("declare-ns", results.Seconds))
}

func BenchmarkFailover(b *testing.B) {
	benchmark(b, results.Failover, nanoseconds("failover-ns", results.Seconds))
}
func BenchmarkIdle(b *testing.B) { benchmark(b, results.Idle, unit{"B/conn", results.BytesEach}) }

func benchmark(b *testing.B, workload string, units ...unit) {
	for _, setup := range system.Catalog {
		for _, row := range setup.Rows {
			if slices.Contains(row.Workloads, workload) {
				b.Run("system="+row.Name, func(b *testing.B) { benchmarkSystem(b, row.Name, workload, units) })
			}
		}
	}
}

func benchmarkSystem(b *testing.B, name, workload string, units []unit) {
	plan, err := benchSizes.plan()
	require.NoError(b, err)
	plan.Selects = func(s, w string) bool { return s == name && w == workload }
	plan.Rounds = 1
	plan.Log = io.Discard
	all := results.System{Samples: map[string][]results.Sample{}}
	for b.Loop() {
		r, err := plan.Run(b.Context())
		require.NoError(b, err)
		if reason := r.System(name).Skipped; reason != "" {
			b.Skip(reason)
		}
		all.Samples[workload] = append(all.Samples[workload], r.System(name).Samples[workload]...)
	}
	b.ReportMetric(0, "ns/op") // it would be mostly the start of the servers
	for _, u := range units {
		if v := all.Median(workload, u.metric); v > 0 {
			b.ReportMetric(v, u.name)
		}
	}
}
