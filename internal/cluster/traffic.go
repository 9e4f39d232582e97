package cluster

import (
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// traffic divides the load of each Raft group among its queues, by the messages that have lately arrived and were delivered.
type traffic struct {
	at    machine.Instant                          // of the last measure; owned by membership.run
	flows atomic.Pointer[map[machine.QueueID]flow] // of the queues that are not alone in their shards; a stored map is never changed
}

func (t *traffic) measure(p *Placement) {
	now := p.env.Clock.Own()
	if now-t.at < machine.Instant(memberPause) {
		return
	}
	var before map[machine.QueueID]flow
	if t.at = now; t.flows.Load() != nil {
		before = *t.flows.Load()
	}
	flows := make(map[machine.QueueID]flow, len(before))
	for _, s := range p.All() {
		s.Look(func(m *machine.Machine) { divide(m.Order, before, flows) })
	}
	t.flows.Store(&flows)
}

func (t *traffic) share(id machine.QueueID) float64 {
	if flows := t.flows.Load(); flows != nil {
		if f, ok := (*flows)[id]; ok {
			return f.share
		}
	}
	return 1
}

type flow struct {
	total  uint64
	recent float64 // each measure halves it, and adds what is new
	share  float64
}

// divide sets the flows of the queues of one replica.
func divide(queues []*machine.Queue, before, flows map[machine.QueueID]flow) {
	if len(queues) < 2 {
		return
	}
	all, sum := make([]flow, len(queues)), 0.0
	for i, q := range queues {
		was, total := before[q.Def.ID], q.Count.Enqueued+q.Count.Delivered
		all[i] = flow{total: total, recent: was.recent/2 + float64(total-was.total)}
		sum += all[i].recent
	}
	for i, f := range all {
		if f.recent > sum/1e6 {
			f.share = f.recent / sum
		}
		flows[queues[i].Def.ID] = f
	}
}

// progress is engine.Balancer.Progress, if the engine has that.
func (m *membership) progress(s *replica.Replica) (load float64, lag uint64) {
	if balancer, ok := m.node.(engine.Balancer); ok {
		return balancer.Progress(s.Number)
	}
	return 0, 0
}
