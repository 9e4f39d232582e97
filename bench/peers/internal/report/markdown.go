package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// writer writes the sections of a report. Their headings differ from all others in the same page, which keeps its anchors stable.
type writer struct {
	page
	run *results.Run // that of the next sections
}

// Markdown returns the full report, which the command prints.
func Markdown(runs results.Runs) string {
	w := &writer{}
	described := map[string]bool{}
	for _, r := range runs.Comparisons() {
		w.run = r
		w.heading("The run")
		w.method(forContributors)
		for _, section := range []func(){
			w.throughput, w.latency, w.jobs, w.queues, w.backlog, w.deadLetters, w.failover, w.idle, w.ratios, w.wins,
		} {
			section()
		}
		w.settings(described)
		w.absences()
	}
	w.waits(runs.Targets())
	return w.String()
}

// heading starts a section about the current run.
func (w *writer) heading(title string) {
	if scope := w.run.Scope(); scope != "" {
		title += ", " + string(scope)
	}
	switch d := w.run.Delays; {
	case d.Fsync > 0 && d.Hop > 0:
		title += ", slow disk and network"
	case d.Fsync > 0:
		title += ", slow disk"
	case d.Hop > 0:
		title += ", slow network"
	}
	w.paragraph("### %s", title)
}

// having returns the systems that ran any of the workloads: single nodes first, and among those the floor, bourse and then the peers.
func having(r *results.Run, workloads ...string) (systems []*results.System) {
	for i, s := range r.Systems {
		if slices.ContainsFunc(workloads, func(w string) bool { return len(s.Samples[w]) > 0 }) {
			systems = append(systems, &r.Systems[i])
		}
	}
	rank := func(s *results.System) int {
		return slices.Index([]results.Role{results.Floor, results.Bourse, results.Peer}, s.Role)
	}
	slices.SortStableFunc(systems, func(a, b *results.System) int { return cmp.Or(a.Nodes-b.Nodes, rank(a)-rank(b)) })
	return systems
}

// rows returns a row for each system that ran any of the workloads. Its first cell is the title.
func (w *writer) rows(cells func(s *results.System) []string, workloads ...string) (rows [][]string) {
	for _, s := range having(w.run, workloads...) {
		title := s.Label()
		if s.Role == results.Bourse {
			title = "**" + title + "**"
		}
		rows = append(rows, append([]string{title}, cells(s)...))
	}
	return rows
}

// section starts a section unless it has no rows, and reports whether it has.
func (w *writer) section(rows [][]string, heading string) bool {
	if len(rows) > 0 {
		w.heading(heading)
	}
	return len(rows) > 0
}

// spread returns the lowest and the highest of the rounds.
func spread(rounds []float64, factor float64) string {
	if len(rounds) < 2 {
		return absent
	}
	return number(slices.Min(rounds)*factor) + " to " + number(slices.Max(rounds)*factor)
}

func (w *writer) throughput() {
	rows := w.rows(func(s *results.System) []string {
		return []string{
			number(s.Median(results.W1, results.Rate)), number(s.Median(results.W2, results.Rate)),
			spread(s.Rounds(results.W2, results.Rate), 1), number(s.Median(results.W3, results.Rate)),
			number(s.Median(results.W2, results.CPU) * micro), number(s.Median(results.W2, results.ServerCPU) * micro),
		}
	}, results.W1, results.W2, results.W3)
	if !w.section(rows, "Throughput and CPU compared") {
		return
	}
	w.paragraph("Throughput is in messages per second. CPU is for one message of W2. A system in the clients' process has no separate " +
		"figure for its server.")
	w.figures(rows, "System", "W1: publish", "W2: end to end", "W2, all rounds", "W3: 8 queues", "CPU µs, all processes", "CPU µs, server")
}

func (w *writer) latency() {
	rows := w.rows(func(s *results.System) (cells []string) {
		for _, workload := range []string{results.W4, results.W5} {
			for _, m := range []results.Metric{results.P50, results.P99, results.P999} {
				cells = append(cells, number(s.Median(workload, m)*milli))
			}
		}
		return append(cells, number(s.Median(results.W5, results.Rate)), number(s.Median(results.W5, results.CPU)*micro))
	}, results.W4, results.W4Leader, results.W4Paced, results.W5)
	if !w.section(rows, "Latency compared") {
		return
	}
	w.paragraph("Times are in milliseconds. W4 is from publish to confirm, and W5 from publish to delivery. A system with far fewer than " +
		"1,000 messages/s in W5 could not keep the pace. The 99.9th percentile rests on a few messages of each round.")
	w.figures(rows, "System", "W4 p50", "W4 p99", "W4 p99.9", "W5 p50", "W5 p99", "W5 p99.9", "W5 messages/s", "W5 CPU µs per message")
	w.latencyAtLeader()
	w.table(w.rows(func(s *results.System) []string {
		return []string{number(s.Median(results.W4Paced, results.P50) * milli), number(s.Median(results.W4Paced, results.P999) * milli)}
	}, results.W4Paced), "System", "W4-paced p50, ms", "W4-paced p99.9, ms")
}

// latencyAtLeader adds W4-leader to the section on latency.
func (w *writer) latencyAtLeader() {
	w.table(w.rows(func(s *results.System) []string {
		return []string{number(s.Median(results.W4Leader, results.P50) * milli), number(s.Median(results.W4Leader, results.P99) * milli)}
	}, results.W4Leader), "System", "W4-leader p50, ms", "W4-leader p99, ms")
}

func (w *writer) queues() {
	rows := w.rows(func(s *results.System) []string {
		return []string{
			number(s.Median(results.Queues1, results.Rate)), number(s.Median(results.Queues30, results.Rate)),
			number(s.Median(results.Queues300, results.Rate)), number(s.Median(results.Declare, results.Seconds)),
		}
	}, results.Queues1, results.Queues30, results.Queues300, results.Declare)
	if w.section(rows, "Many queues compared") {
		w.figures(rows, "System", "queues1, jobs/s", "queues30, jobs/s", "queues300, jobs/s", "declare, s")
	}
}

var jobWorkloads = []string{results.Handlers1, results.Handlers8, results.Handlers64, results.Callers8, results.Callers64}

func (w *writer) jobs() {
	rows := w.rows(func(s *results.System) (cells []string) {
		for _, workload := range []string{results.Handlers1, results.Handlers8, results.Handlers64} {
			cells = append(cells, number(s.Median(workload, results.Rate)), number(s.Median(workload, results.PublishRate)))
		}
		for _, workload := range []string{results.Callers8, results.Callers64} {
			cells = append(cells, number(s.Median(workload, results.Mean)*milli))
		}
		return cells
	}, jobWorkloads...)
	if !w.section(rows, "Handlers and callers compared") {
		return
	}
	w.paragraph("Throughput is in jobs per second. Where as many jobs are handled as enqueued, the handlers keep up, and could do more.")
	w.figures(rows, "System", "handlers1: handled", "enqueued", "handlers8: handled", "enqueued", "handlers64: handled", "enqueued",
		"callers8: mean ms", "callers64: mean ms")
}

func (w *writer) backlog() {
	rows := w.rows(func(s *results.System) []string {
		b := s.Samples[results.Backlog][0]
		drained := absent
		if b.Drain != nil {
			drained = count(b.Drain.Messages)
		}
		return []string{
			count(b.Messages), number(results.Rate(b)), drained, number(results.DrainRate(b)),
			number(peakMemory(b) * mib), number(results.BytesEach(b)),
		}
	}, results.Backlog)
	if !w.section(rows, "Backlog compared") {
		return
	}
	w.paragraph("Each system gets %s s to take %s messages without a consumer, and then %s s to deliver them. This runs once. Memory is "+
		"that of all servers together, without mapped files and the page cache. For a system in the clients' process it includes them. "+
		"It also includes garbage, so it is higher than the live memory of the messages.",
		exact(w.run.Limit), count(w.run.Backlog), exact(w.run.Limit/2))
	w.table(rows, "System", "Filled", "Fill, messages/s", "Drained", "Drain, messages/s", "Peak memory, MiB", "Growth, bytes per message")
}

func (w *writer) deadLetters() {
	rows := w.rows(func(s *results.System) []string {
		return []string{number(s.Median(results.Dead, results.Rate)), number(s.Median(results.Dead, results.CPU) * micro)}
	}, results.Dead)
	if w.section(rows, "Rejected messages") {
		w.paragraph("A consumer rejects a backlog, and the time runs until all of it is in a dead-letter queue of another Raft group. " +
			"RabbitMQ has two quorum queues, and the strategy `at-least-once`.")
		w.table(rows, "System", "Dead letters/s", "CPU per message, µs")
	}
}

const failoverMethod = "The time runs from SIGKILL of the leader's process to the first confirm of a later publish. The client is " +
	"connected to another node, and starts a publish every 2 ms."

func (w *writer) failover() {
	rows := w.rows(func(s *results.System) []string {
		confirmed := 0
		for _, round := range s.Samples[results.Failover] {
			confirmed += round.Messages
		}
		rounds := s.Rounds(results.Failover, results.Seconds)
		return []string{number(s.Median(results.Failover, results.Seconds) * milli), spread(rounds, milli), count(confirmed)}
	}, results.Failover)
	if w.section(rows, "Failover compared") {
		w.paragraph(failoverMethod)
		w.figures(rows, "System", "Median, ms", "All rounds, ms", "Messages confirmed, and all consumed")
	}
}

func (w *writer) idle() {
	rows := w.rows(func(s *results.System) []string {
		points := s.Samples[results.Idle][0].Memory
		if len(points) == 0 {
			return []string{absent, absent}
		}
		return []string{count(points[len(points)-1].Count), number(s.Median(results.Idle, results.BytesEach) / 1000)}
	}, results.Idle)
	if w.section(rows, "Idle AMQP connections compared") {
		w.table(rows, "System", "Connections, with a channel each", "Server memory per connection, KB")
	}
}

func (w *writer) ratios() {
	var rows [][]string
	for _, ratio := range results.Ratios {
		o, ok := ratio.In(w.run)
		if !ok {
			continue
		}
		title, target := ratio.Title, absent
		if len(ratio.Over.Systems) > 1 {
			title += " (" + o.Over.Title + ")"
		}
		if len(o.Lacking) > 0 {
			title += "; not measured: " + strings.Join(o.Lacking, ", ")
		}
		if o.Rerun {
			title += results.RerunMark
		}
		if ratio.Target != 0 && w.run.Delays == (results.Delays{}) {
			target = either(ratio.AtMost, "at most ", "at least ") + exact(ratio.Target) + either(ratio.Met(o), ": met", ": missed")
		}
		rows = append(rows, []string{title, number(o.Median), number(o.Least) + " to " + number(o.Most), target})
	}
	if w.section(rows, "Ratios") {
		w.paragraph("Each ratio is computed within a round. Unless the row says otherwise, bourse's nodes are in the process of its " +
			"clients, without TLS. The peers' servers are always processes of their own, so the rows with `remote` or TLS compare like " +
			"with like.")
		w.table(rows, "Ratio", "Median", "All rounds", "Target")
	}
}

func either(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}

// settings leaves out the rows that described has from an earlier run, and adds the others to it.
func (w *writer) settings(described map[string]bool) {
	rows := w.rows(func(s *results.System) []string {
		return []string{"`" + s.Name + "`", cmp.Or(s.Version, absent), s.Confirm, s.Settings}
	}, measuredWorkloads(w.run)...)
	rows = slices.DeleteFunc(rows, func(row []string) bool {
		key := strings.Join(row[1:], "|")
		before := described[key]
		described[key] = true
		return before
	})
	if w.section(rows, "Versions and settings") {
		w.paragraph("All other settings have their defaults. No consumer waits until its ack is durable. A single node of bourse " +
			"fsyncs acks only with the next publish, whereas Redis and River's databases fsync each completion or batch of completions.")
		w.table(rows, "System", "Name", "Version", "A confirmed message is", "Settings")
	}
}

func (w *writer) absences() {
	rows := absentSystems(w.run)
	if w.section(rows, "Skipped or failed") {
		w.table(rows, "System", "Reason")
	}
}

func absentSystems(r *results.Run) (rows [][]string) {
	for _, s := range r.Systems {
		if s.Skipped != "" {
			rows = append(rows, []string{s.Title, "skipped: " + s.Skipped})
		} else if s.Failed != "" {
			rows = append(rows, []string{s.Title, "failed: " + fmt.Sprintf("%.200s", s.Failed)})
		}
	}
	return rows
}
