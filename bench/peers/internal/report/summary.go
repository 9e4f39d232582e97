package report

import "github.com/boursemq/bourse/bench/peers/internal/results"

// summary returns the part of the report that the manual shows. It has one figure for each thing that a user asks about, and leaves
// targets, commits and the names of workloads to the full report.
func summary(runs results.Runs) string {
	w := &writer{chartPath: "../" + chartDir}
	for _, r := range runs.Comparisons() {
		w.begin(r)
		w.heading("The run")
		w.method(forUsers)
		w.summaryOfThroughput()
		w.summaryOfJobs()
		w.summaryOfFailover()
	}
	w.waits(runs.Targets(), forUsers)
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
	w.chart(slowDiskChart, throughputAlt+", on a slow disk")
	w.figures(rows, "System", "Publish, messages/s", "End to end, messages/s", "CPU per message, µs",
		"Confirm p50, ms", "Confirm p99, ms", "Delivery p50, ms", "Delivery p99, ms")
}

func (w *writer) summaryOfJobs() {
	rows := w.rows(func(s *results.System) []string {
		return []string{
			number(s.Median(results.Handlers1, results.Rate)), number(s.Median(results.Handlers8, results.Rate)),
			number(s.Median(results.Handlers64, results.Rate)),
			number(s.Median(results.Callers8, results.Mean) * milli), number(s.Median(results.Callers64, results.Mean) * milli),
		}
	}, jobWorkloads...)
	if !w.section(rows, "Busy publishers") {
		return
	}
	w.paragraph("Callers enqueue as fast as they can, and handlers do nothing. A column for handlers is their throughput beside 64 " +
		"callers, or 512 for 64 handlers. A column for callers is the mean time of a call, with as many handlers as callers.")
	w.figures(rows, "System", "1 handler, jobs/s", "8 handlers, jobs/s", "64 handlers, jobs/s", "8 callers, ms", "64 callers, ms")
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
