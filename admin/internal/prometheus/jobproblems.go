package prometheus

import (
	"cmp"
	"maps"
	"slices"

	"github.com/boursemq/bourse"
)

// jobProblems writes a series for each queue and reason that has a problem, so that a healthy queue has none. own has the queues with their
// own series. No label comes from a message or a client.
func (t *textWriter) jobProblems(all []bourse.JobProblem, own map[string]*queueSeries) {
	type series struct{ queue, reason string }
	counts := map[series]int{}
	for _, p := range all {
		if own[p.Queue] == nil {
			p.Queue = OtherQueues
		}
		counts[series{p.Queue, p.Reason}]++
	}
	if len(counts) == 0 {
		return
	}
	t.family("job_problems", "gauge", "Current problems of jobs and workers, by reason.")
	byLabels := func(a, b series) int { return cmp.Or(cmp.Compare(a.queue, b.queue), cmp.Compare(a.reason, b.reason)) }
	for _, s := range slices.SortedFunc(maps.Keys(counts), byLabels) {
		t.sample("", float64(counts[s]), formatLabel("queue", s.queue), formatLabel("reason", s.reason))
	}
}
