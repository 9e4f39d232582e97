package report

import (
	"fmt"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// headline returns the README's paragraph for each disk. A sentence is left out if the run lacks one of its figures.
func headline(runs results.Runs) string {
	var p page
	for _, r := range runs.Comparisons() {
		h := &sentences{run: r}
		h.add("A durable write takes %s ms.", h.ms("floor", results.W4))
		h.add("One process enqueues and handles %s jobs a second, and a single `Enqueue` takes %s ms.",
			h.rate("bourse-jobs", results.W2), h.ms("bourse-jobs", results.W4))
		h.add("Used in the same way, the fastest of River and asynq handles %s.", h.rate(fastestJobQueue(r), results.W2))
		h.add("A single handler of bourse beside the 64 callers handles %s jobs a second.", h.rate("bourse-jobs", results.Handlers1))
		h.add("Three nodes handle %s jobs a second, and confirm in %s ms.",
			h.rate("bourse3-jobs", results.W2), h.ms("bourse3-jobs", results.W4))
		h.add("One handler there handles %s jobs a second, or %s with the automatic prefetch.",
			h.rate("bourse3-jobs", results.Handlers1), h.rate("bourse3-prefetch", results.Handlers1))
		if len(h.all) == 0 {
			continue
		}
		disk := "**On a fast disk.**"
		if r.Delays.Fsync > 0 {
			disk = fmt.Sprintf("**On a slow disk**, with %s added to each fsync, as on a cloud volume.", milliseconds(r.Delays.Fsync))
		}
		p.paragraph("%s %s", disk, strings.Join(h.all, " "))
	}
	return p.String()
}

// fastestJobQueue returns the name of the peer with the highest throughput through its job API.
func fastestJobQueue(r *results.Run) (fastest string) {
	for _, name := range []string{"river-sqlite-jobs", "river-postgres-jobs", "asynq"} {
		if r.System(name).Median(results.W2, results.Rate) > r.System(fastest).Median(results.W2, results.Rate) {
			fastest = name
		}
	}
	return fastest
}

// sentences collects the sentences about one run.
type sentences struct {
	run *results.Run
	all []string
}

// figure is a number in a sentence. The zero value was not measured.
type figure struct {
	value float64
	rerun bool
}

func (h *sentences) rate(system, workload string) figure {
	return h.figure(system, workload, results.Rate, 1)
}
func (h *sentences) ms(system, workload string) figure {
	return h.figure(system, workload, results.P50, milli)
}

func (h *sentences) figure(system, workload string, m results.Metric, factor float64) figure {
	s := h.run.System(system)
	return figure{value: s.Median(workload, m) * factor, rerun: s != nil && s.Rerun != nil}
}

// add adds a sentence, whose format ends with a full stop.
func (h *sentences) add(format string, figures ...figure) {
	var numbers []any
	rerun := false
	for _, f := range figures {
		if f.value == 0 {
			return
		}
		numbers = append(numbers, number(f.value))
		rerun = rerun || f.rerun
	}
	text := fmt.Sprintf(format, numbers...)
	if rerun {
		text = strings.TrimSuffix(text, ".") + " (measured in a separate run)."
	}
	h.all = append(h.all, text)
}
