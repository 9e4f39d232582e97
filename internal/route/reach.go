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

// ReachWithKey is Reach for the messages with one routing key, whatever their headers and properties are.
func (t *Table) ReachWithKey(exchange, key string) []QueueID {
	first, ok := t.exchange(exchange)
	if !ok {
		return nil
	}
	w := walk{table: t, key: key}
	w.add(first)
	for more := true; more; more = w.askAlternates() {
		for ; w.next < w.n; w.next++ {
			ex := w.hops[w.next]
			if ex.Kind == HeadersMatch || ex.HashHeader != "" || ex.HashProperty != "" {
				w.addAllTargets(ex)
			} else {
				w.match(w.next, ex, key)
			}
		}
	}
	if w.tooMany { // A single message takes only some of these hops, so it may stay within the limit.
		queues, _ := t.Reach(exchange)
		return queues
	}
	slices.Sort(w.dst)
	return slices.Compact(w.dst)
}

// addAllTargets adds the target of each binding of ex. None of them counts as routed, since a message may still need an alternate exchange.
func (w *walk) addAllTargets(ex *exchange) {
	for b := range btree.All(ex.bindings) {
		if b.queue != 0 {
			w.dst = append(w.dst, b.queue)
		} else if next, ok := w.table.exchange(b.Destination); ok {
			w.add(next)
		}
	}
}
