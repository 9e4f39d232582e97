package node

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Activity implements backend.Querier.
func (n *Node) Activity(queues []string) backend.Activity {
	for _, r := range n.Placement.All() {
		r.Collect()
	}
	m, t := &n.Meters, n.Routes.Load()
	out := backend.Activity{Confirmed: n.published.Load(), Failed: m.Failed.Load(), Confirm: m.Confirms.Read()}
	out.Queues = make([]backend.QueueActivity, 0, len(queues))
	for _, name := range queues {
		if def, ok := t.Named(name); ok {
			out.Queues = append(out.Queues, backend.QueueActivity{Activity: m.Queues.Of(t.QueuesOf(name)), Name: def.Name, ID: def.ID})
		}
	}
	out.Total = m.Queues.Total(t)
	return out
}

// timeConfirm records the time that a publish took, which is the one with that number to be confirmed.
func (n *Node) timeConfirm(number uint64, began machine.Instant) {
	if weight := n.Meters.Confirms.Weight(number, began); weight != 0 && began != 0 {
		n.Meters.Confirms.Add(began, n.Now(), began, weight)
	}
}

// countAtomic counts the messages of a transaction that has ended with err.
func (n *Node) countAtomic(messages int, began machine.Instant, err error) {
	if err != nil {
		n.Meters.Failed.Add(uint64(messages))
		return
	}
	last := n.published.Add(uint64(messages))
	for i := range uint64(messages) {
		n.timeConfirm(last-i, began)
	}
}
