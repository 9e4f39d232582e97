package report

import (
	"slices"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// summary returns the part of the report that the manual shows: the results that a user asks about, the wins of the peers, and then the
// method. It leaves targets, commits and the names of workloads to the full report.
func summary(runs results.Runs) string {
	w := &writer{}
	all := runs.Comparisons()
	for _, r := range all {
		w.run = r
		w.summaryOfThroughput()
	}
	for _, r := range all {
		w.run = r
		if w.run.Delays == (results.Delays{}) {
			w.summaryOfJobs()
			w.summaryOfFailover()
			w.summaryOfQueues()
		}
		w.deadLetters()
	}
	w.paragraph("### Where a peer wins")
	w.ruleOfWins()
	for _, r := range all {
		w.run = r
		if rows, compared := winRows(w.run); compared {
			w.paragraph("On %s:", subjectOf(w.run))
			w.tableOfWins(rows)
		}
	}
	w.paragraph("### Method")
	w.paragraph("The servers and libraries of the peers are %s.", strings.Join(versions(all), ", "))
	for _, r := range all {
		w.run = r
		w.paragraph("The run on %s:", subjectOf(w.run))
		w.method(forUsers)
	}
	return w.String()
}

func subjectOf(r *results.Run) string {
	disk := either(r.Delays.Fsync > 0, "the slow disk", "the fast disk")
	return either(r.Scope() == "", disk, string(r.Scope())+", with "+disk)
}

// versions returns each server and library of the peers once, with its version.
func versions(runs results.Runs) (all []string) {
	for _, r := range runs {
		for _, s := range r.Systems {
			if s.Role == results.Peer && s.Version != "" {
				all = append(all, strings.Split(s.Version, ", ")...)
			}
		}
	}
	slices.SortFunc(all, func(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) })
	return slices.Compact(all)
}

// chart shows a chart, if the current run has the results for it.
func (w *writer) chart(name, alt string) {
	if charts(w.run)[name] != "" {
		w.WriteString("![" + alt + "](../" + chartDir + "/" + name + ")\n\n")
	}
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
	onlyLatencies := w.run.Scope() == results.ClusterLatencies
	if !w.section(rows, either(onlyLatencies, "Latency", "Throughput and latency")) {
		return
	}
	if onlyLatencies && w.run.Delays.Fsync == 0 {
		w.paragraph("The latencies of clusters are from runs of their own, so compare them only with each other. The clients of bourse are " +
			"at the two followers, which is the longest way for a message. Those of the peers are at the leader, and have no TLS.")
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
		}
	}, results.Handlers1, results.Handlers8, results.Handlers64)
	if !w.section(rows, "Busy publishers") {
		return
	}
	w.paragraph("This is the throughput of handlers that do nothing, while 64 callers enqueue as fast as they can, or 512 callers for 64 " +
		"handlers. The disk is the fast one.")
	w.figures(rows, "System", "1 handler, jobs/s", "8 handlers, jobs/s", "64 handlers, jobs/s")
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

func (w *writer) summaryOfQueues() {
	rows := w.rows(func(s *results.System) []string {
		return []string{
			number(s.Median(results.Queues1, results.Rate)), number(s.Median(results.Queues30, results.Rate)),
			number(s.Median(results.Queues300, results.Rate)), number(s.Median(results.Queues300, results.CPU) * micro),
		}
	}, results.Queues1, results.Queues30, results.Queues300)
	if !w.section(rows, "Jobs per second") {
		return
	}
	w.paragraph("Each of 256 callers publishes to a random queue and waits for the confirm, and every queue has a consumer. The disk is " +
		"the fast one.")
	w.figures(rows, "System", "1 queue, jobs/s", "30 queues, jobs/s", "300 queues, jobs/s", "CPU per job on 300 queues, µs")
}
