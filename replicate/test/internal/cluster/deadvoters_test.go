package cluster

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Goal: a node that replaces one of two dead voters of five never raises the majority. Method: pods in virtual time. Every member table
// that a node proposes is looked at.

func TestReplacingADeadVoterKeepsTheMajority(t *testing.T) {
	for name, replicas := range map[string]int{"placed": 5, "every node": replicate.EveryNode} {
		simulateCase(t, name, func(t *testing.T) {
			p, l := newPods(t), newCallers(t)
			p.base.Expect = 5
			p.base.Replicas = replicas
			var raised atomic.Bool
			prepare := p.prepare
			p.prepare = func(cfg *replicate.Config) {
				prepare(cfg)
				seamsIn(cfg).Proposing = func(table *membership.Table) {
					spare := func(m membership.Member) bool { return m.Role == membership.Spare && !m.Demoting }
					if len(slices.DeleteFunc(slices.Clone(table.Members), spare)) > 5 {
						raised.Store(true)
					}
				}
			}
			var all []*instance
			for i := range 5 {
				all = append(all, p.upAt(p.volume(fmt.Sprint("web-", i)), ""))
			}
			until(t, "all are ready", func() bool {
				return !slices.ContainsFunc(all, func(in *instance) bool { return !in.broker.Health().Ready })
			})
			p.put(all[0], "jobs", 5)
			if replicas != replicate.EveryNode {
				p.settle(all...)
				l.ok(all[0].broker.PauseMoves(ctxOf(t), true)) // as if the replicas took long to rebuild
			}

			p.down(all[3], all[4])
			next := p.upAt(p.volume("web-4"), "")
			until(t, "the new node votes", func() bool { return partsOf(all[0].node).cluster.IsVoter(next.node.Node()) })
			l.equal("false 5", raised.Load(), len(partsOf(all[0].node).cluster.Voters()))
			p.take(next, "jobs", 5)
		})
	}
}
