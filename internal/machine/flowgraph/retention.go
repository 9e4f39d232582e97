package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// timer returns when an open flow counts as abandoned, or when an ended flow is forgotten.
func (f *flow) timer() flowTimer {
	if f.phase == flowOpen {
		return flowTimer{f.at + model.Instant(model.FlowOpenTimeout), f.number}
	}
	return flowTimer{f.at + model.Instant(f.Retention), f.number}
}

// overfull reports whether an ended flow has to be forgotten before its retention is over. A single flow always fits.
func (g *Graph) overfull() bool { return g.ended > model.MaxEndedFlowBytes && btree.Len(g.ends) > 1 }

// Expire cancels the flows whose Timeout has passed or whose submitters have gone silent, trims running flows, drops kept jobs beyond their
// limit, and forgets flows whose retention is over. It handles at most Quantum of them, and reports whether there were any.
func (g *Graph) Expire(now model.Instant) (changed bool) {
	g.now = now
	for range Quantum {
		open, isOpen := g.firstOpen()
		end, hasEnded := btree.Min(g.ends)
		deadline, hasDeadline := btree.Min(g.deadlines)
		switch {
		case hasDeadline && deadline.at <= now:
			f, _ := btree.Get(g.flows, flow{number: deadline.flow})
			g.timeOut(&f)
		case isOpen && open.at <= now:
			f, _ := btree.Get(g.flows, flow{number: open.flow})
			g.effects = append(g.effects, Effect{Kind: FlowAbandoned, ID: f.id})
			g.cancelFlow(f.key, model.CauseAbandoned)
		case g.mustTrim():
			g.startTrim()
		case hasEnded && (end.at <= now || g.overfull()):
			f, _ := btree.Delete(g.flows, flow{number: end.flow})
			g.reindex(&f, &flow{})
			btree.Delete(g.keys, keyed{key: f.key})
			btree.Delete(g.keys, keyed{key: model.KeyOf([]byte(f.id))})
			g.recent = flow{}
			g.addTask(task{kind: taskForget, at: stepID{flow: f.number}})
		case g.keepsTooMuch():
			first, _ := btree.Min(g.keepers)
			f, _ := btree.Get(g.flows, flow{number: first.flow})
			g.closeFlow(&f, closedByLimit)
			g.store(&f)
		default:
			return changed
		}
		changed = true
	}
	return changed
}

// firstOpen returns the open flow that counts as abandoned first, and when.
func (g *Graph) firstOpen() (flowTimer, bool) {
	first, ok := btree.Min(g.opens)
	if ok && g.resumed != 0 {
		first.at = max(first.at, g.resumed+model.Instant(model.FlowOpenTimeout))
	}
	return first, ok
}

// Resume restarts the timeout of all open flows after an outage. g may be nil.
func (g *Graph) Resume(now model.Instant) {
	if g != nil && btree.Len(g.opens) > 0 {
		g.resumed = now
	}
}

// OpenTimeout returns when the first open flow counts as abandoned. It returns false if no flow is open.
func (g *Graph) OpenTimeout() (model.Instant, bool) {
	first, ok := g.firstOpen()
	return first.at, ok
}

// RealTime reports whether the broker that last added steps had a real clock, and not that of a test.
func (g *Graph) RealTime() bool { return g.broker.RealTime }
