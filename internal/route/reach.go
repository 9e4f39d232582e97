package route

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
)

// Reach returns, in ascending order, the queues to which an exchange may route some message, through any number of other exchanges. byKey
// reports whether the routing key alone chooses among them, so that Route needs nothing else of a message.
func (t *Table) Reach(exchange string) (queues []QueueID, byKey bool) {
	byKey = true
	seen := map[string]bool{exchange: true}
	for next := []string{exchange}; len(next) > 0; next = next[1:] {
		ex, ok := t.exchange(next[0])
		if !ok {
			continue
		}
		follow := func(name string) {
			if name != "" && !seen[name] {
				seen[name] = true
				next = append(next, name)
			}
		}
		follow(ex.Alternate)
		byKey = byKey && ex.Kind != HeadersMatch && ex.Kind != ConsistentHash && !ex.Delayed
		for b := range btree.All(ex.bindings) {
			if b.queue != 0 {
				queues = append(queues, b.queue)
			} else {
				follow(b.Destination)
			}
		}
	}
	if exchange == "" {
		for _, id := range t.Targets {
			queues = append(queues, id)
		}
	}
	slices.Sort(queues)
	return slices.Compact(queues), byKey
}
