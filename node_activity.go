package bourse

import "github.com/boursemq/bourse/internal/backend"

// Activity implements backend.Querier.
func (b *node) Activity(queues []string) backend.Activity {
	for _, s := range b.placement.all() {
		s.collect()
	}
	m, t := &b.meters, b.topology.Load()
	out := backend.Activity{Confirmed: b.published.Load(), Failed: m.failed.Load(), Confirm: m.confirms.Read()}
	out.Queues = make([]backend.QueueActivity, 0, len(queues))
	for _, name := range queues {
		if def, ok := t.Named(name); ok {
			out.Queues = append(out.Queues, backend.QueueActivity{Activity: m.queues.Of(t.QueuesOf(name)), Name: def.Name, ID: def.ID})
		}
	}
	out.Total = m.queues.Total(t)
	return out
}

// timeConfirm records the time that a publish took, which is the one with that number to be confirmed.
func (b *node) timeConfirm(number uint64, began instant) {
	if weight := b.meters.confirms.Weight(number, began); weight != 0 && began != 0 {
		b.meters.confirms.Add(began, b.now(), began, weight)
	}
}

// countAtomic counts the messages of a transaction that has ended with err.
func (b *node) countAtomic(messages int, began instant, err error) {
	if err != nil {
		b.meters.failed.Add(uint64(messages))
		return
	}
	last := b.published.Add(uint64(messages))
	for i := range uint64(messages) {
		b.timeConfirm(last-i, began)
	}
}
