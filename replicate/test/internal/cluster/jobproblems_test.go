package cluster

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse"
)

// Goal: every node lists the job problems that one of them has met.
func TestJobProblemsReachEveryNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := startBrokers(t)
		c := newCallers(t, b.all...)
		listedAt := func(i int) bool {
			stats, err := b.all[i].StatsContext(c.ctx)
			c.ok(err)
			return slices.ContainsFunc(stats.JobProblems, func(p bourse.JobProblem) bool {
				return p.Reason == "option_ignored" && p.Queue == c.q && p.Count == 1 && (i == 0 || p.Worker == "node 1")
			})
		}
		c.ok(b.all[0].Declare(c.ctx, bourse.Queue{Name: c.q}))
		_, err := b.all[0].Enqueue(c.ctx, c.q, bourse.Message{Priority: 1})
		c.ok(err)
		until(t, "all nodes list it", func() bool { return listedAt(0) && listedAt(1) && listedAt(2) })
		b.close(t, 0)
		until(t, "it ends with its node", func() bool { return !listedAt(1) })
	})
}
