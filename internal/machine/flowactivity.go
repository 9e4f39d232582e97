package machine

import (
	"cmp"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
)

// maxActivitySlots is how many slots of unacked messages StepActivities scans. They have no index by number.
const maxActivitySlots = 1 << 16

// StepActivities returns the state in q of each named step of one run of a flow. newest is the latest command that has stored one of the
// messages. The cost depends on the number of steps, and not on the size of the flow or the queue.
func (q *Queue) StepActivities(flow string, run int64, steps []string, now model.Instant) (all []model.StepActivity, newest engine.Ref) {
	ofQueue := model.StepActivity{Paused: q.Paused(), NoConsumer: q.consumers.Subscribed() == 0}
	limited := !q.Paused() && q.Deliverable(now) == 0
	limitedUntil := cmp.Or(q.RateLimitedUntil(now), q.GroupsOpen())
	key := flowgraph.RunKey(flow, run)
	all = make([]model.StepActivity, len(steps))
	describe := func(a *model.StepActivity, state model.State, e *Entry) {
		a.State = state
		a.Failures = int(e.Failures)
		a.Number = q.number(*e)
		a.LastError = q.lastError(e)
		a.GroupPaused = q.inPausedGroup(*e)
		newest = max(newest, e.Ref)
	}
	unacked := map[uint64][]int{} // the indexes in all, by seq; for lookup only
	var unindexed []int
	for i, name := range steps {
		a := &all[i]
		*a = ofQueue
		number, linked := q.flows.NumberOf(key, model.StepKeyOf(name))
		if !linked {
			continue
		}
		seq := q.seqOf(number)
		p, e, found := q.searchIndexed(seq)
		if !found {
			unacked[seq] = append(unacked[seq], i)
			unindexed = append(unindexed, i)
			continue
		}
		describe(a, p.State, &e)
		a.Due = p.At
		a.Suspended = q.isSuspended(&e)
		if p.State == model.StateReady && limited && !a.GroupPaused {
			a.Limited = true
			a.Due = limitedUntil
		}
	}
	if len(unindexed) == 0 {
		return all, newest
	}
	slots := q.ledger.Slots()
	if len(slots) > maxActivitySlots {
		slots = slots[:maxActivitySlots]
		for _, i := range unindexed {
			all[i].State = model.StateUnacked
		}
	}
	for _, dv := range slots {
		if dv == nil {
			continue
		}
		for _, i := range unacked[dv.Seq] {
			describe(&all[i], model.StateUnacked, &dv.Entry)
		}
	}
	return all, newest
}

// UnsentTo returns how many events of q, such as released steps, have yet to reach one queue.
func (q *Queue) UnsentTo(to model.QueueID) int {
	for _, o := range q.flows.Outboxes() {
		if o.To() == to {
			return o.Len()
		}
	}
	return 0
}
