package report

import (
	"fmt"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// summary returns the part of the report that the manual shows. It has one figure for each thing that a user asks about, and leaves
// targets, commits and the names of workloads to the full report.
func summary(r *results.Run, charts map[string]string) string {
	w := &writer{run: r, charts: charts, chartPath: chartDir}
	machine, _, _ := strings.Cut(r.Machine, ", commit ")
	w.table([][]string{
		{"Machine", machine},
		{"Command", fmt.Sprintf("`%s` in bench/peers", r.Command)},
		{"Rounds", fmt.Sprintf("%d of %s s; results are medians", r.Rounds, exact(r.Seconds))},
	}, "", "")
	w.summaryOfThroughput()
	w.summaryOfFailover()
	return w.String()
}

func (w *writer) summaryOfThroughput() {
	rows := w.rows(func(s *results.System) []string {
		return []string{
			number(s.Median(results.W1, results.Rate)), number(s.Median(results.W2, results.Rate)),
			number(s.Median(results.W2, results.CPU) * micro),
			number(s.Median(results.W4, results.P50) * milli), number(s.Median(results.W4, results.P99) * milli),
			number(s.Median(results.W5, results.P50) * milli), number(s.Median(results.W5, results.P99) * milli),
		}
	}, results.W1, results.W2, results.W4, results.W5)
	if !w.section(rows, "Throughput and latency") {
		return
	}
	w.chart(throughputChart, throughputAlt)
	w.table(rows, "System", "Publish, messages/s", "End to end, messages/s", "CPU per message, µs",
		"Confirm p50, ms", "Confirm p99, ms", "Delivery p50, ms", "Delivery p99, ms")
}

func (w *writer) summaryOfFailover() {
	rows := w.rows(func(s *results.System) []string {
		return []string{number(s.Median(results.Failover, results.Seconds) * milli)}
	}, results.Failover)
	if w.section(rows, "Failover") {
		w.paragraph(failoverMethod)
		w.table(rows, "System", "Failover, ms")
	}
}
