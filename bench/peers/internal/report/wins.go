package report

import (
	"fmt"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// margin is the factor by which a figure must be better to count as a win.
const margin = 1.1

// contest is a metric in which a peer can beat bourse. The manual shows its title.
type contest struct {
	title, workload string
	metric          results.Metric
	factor          float64
	unit            string
	higherWins      bool
}

var contests = []contest{
	{"publish", results.W1, results.Rate, 1, "messages/s", true},
	{"end to end", results.W2, results.Rate, 1, "messages/s", true},
	{"end to end on 8 queues", results.W3, results.Rate, 1, "messages/s", true},
	{"30 queues", results.Queues30, results.Rate, 1, "jobs/s", true},
	{"300 queues", results.Queues300, results.Rate, 1, "jobs/s", true},
	{"1 handler", results.Handlers1, results.Rate, 1, "jobs/s", true},
	{"8 handlers", results.Handlers8, results.Rate, 1, "jobs/s", true},
	{"64 handlers", results.Handlers64, results.Rate, 1, "jobs/s", true},
	{"an enqueue among 8 callers", results.Callers8, results.Mean, milli, "ms", false},
	{"an enqueue among 64 callers", results.Callers64, results.Mean, milli, "ms", false},
	{"CPU per message", results.W2, results.CPU, micro, "µs", false},
	{"server CPU per message", results.W2, results.ServerCPU, micro, "µs", false},
	{"confirm p50", results.W4, results.P50, milli, "ms", false},
	{"confirm p99", results.W4, results.P99, milli, "ms", false},
	{"confirm p99.9", results.W4, results.P999, milli, "ms", false},
	{"confirm p99.9 at 1,000 messages/s", results.W4Paced, results.P999, milli, "ms", false},
	{"delivery p50", results.W5, results.P50, milli, "ms", false},
	{"delivery p99", results.W5, results.P99, milli, "ms", false},
	{"delivery p99.9", results.W5, results.P999, milli, "ms", false},
	{"CPU per message at 1,000 messages/s", results.W5, results.CPU, micro, "µs", false},
	{"filling the backlog", results.Backlog, results.Rate, 1, "messages/s", true},
	{"draining the backlog", results.Backlog, results.DrainRate, 1, "messages/s", true},
	{"memory per message of the backlog", results.Backlog, results.BytesEach, 1, "bytes", false},
	{"memory without a backlog", results.Backlog, results.BaseMemory, mib, "MiB", false},
	{"dead letters", results.Dead, results.Rate, 1, "messages/s", true},
	{"30 declarations", results.Declare, results.Seconds, 1, "s", false},
	{"failover", results.Failover, results.Seconds, milli, "ms", false},
	{"memory per idle connection", results.Idle, results.BytesEach, 1e-3, "KB", false},
}

// judge compares a peer with the first of its counterparts that has the figure. It returns nil if there is none.
func (c contest) judge(r *results.Run, peer *results.System) (counterpart *results.System, win string) {
	theirs := peer.Median(c.workload, c.metric)
	for _, name := range peer.Beside {
		ours := r.System(name).Median(c.workload, c.metric)
		if ours == 0 || theirs == 0 {
			continue
		}
		if c.higherWins && theirs > ours*margin || !c.higherWins && theirs*margin < ours {
			win = fmt.Sprintf("%s: %s against %s %s", c.title, number(theirs*c.factor), number(ours*c.factor), c.unit)
		}
		return r.System(name), win
	}
	return nil, ""
}

// winRows returns a row for each peer and counterpart with a win. compared reports whether the run has any pair to compare.
func winRows(r *results.Run) (rows [][]string, compared bool) {
	for i := range r.Systems {
		peer, wins := &r.Systems[i], map[*results.System][]string{}
		for _, c := range contests {
			counterpart, win := c.judge(r, peer)
			compared = compared || counterpart != nil
			if win != "" {
				wins[counterpart] = append(wins[counterpart], win)
			}
		}
		for _, name := range peer.Beside {
			if counterpart := r.System(name); len(wins[counterpart]) > 0 {
				rows = append(rows, []string{peer.Label(), counterpart.Label(), strings.Join(wins[counterpart], "; ")})
			}
		}
	}
	return rows, compared
}

func (w *writer) wins() {
	if rows, compared := winRows(w.run); compared {
		w.heading("Where a peer wins")
		w.ruleOfWins()
		w.tableOfWins(rows)
	}
}

func (w *writer) ruleOfWins() {
	w.paragraph("Each peer is compared with the set-up of bourse that is most like it: a server with a server, a cluster with a cluster. "+
		"A win is a median that is better by more than %.0f %%, in a figure that both have in the same run. Peak memory is not compared, "+
		"since not every system reaches the same backlog.", (margin-1)*100)
}

func (w *writer) tableOfWins(rows [][]string) {
	if len(rows) == 0 {
		w.paragraph("No peer has a win in this run.")
	}
	w.table(rows, "Peer", "Compared with", "The peer wins in")
}
