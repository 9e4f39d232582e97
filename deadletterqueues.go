package bourse

import (
	"slices"
	"weak"

	"github.com/boursemq/bourse/internal/machine"
)

// DeadLetterQueues returns the queues that the DeadLetter of other queues leads to, each with the names of these others.
// Where the way depends on the key or the headers of the message, every queue counts that it might reach. A queue is
// given with its first 100 sources, by name. ParkingQueue, which any queue may fall back on, is there without sources.
//
// The result is shared until the declarations change, and must not be changed.
func (b *Broker) DeadLetterQueues() map[string][]string {
	t, _ := b.backend.Topology()
	known := b.deadEnds.Load()
	if known == nil || known.of.Value() != t {
		known = &deadEnds{weak.Make(t), findDeadEnds(t)}
		b.deadEnds.Store(known)
	}
	return known.sources
}

// deadEnds is the result of DeadLetterQueues for one topology.
type deadEnds struct {
	of      weak.Pointer[machine.Topology]
	sources map[string][]string
}

// mostSources keeps the result small where thousands of queues lead to thousands of others.
const mostSources = 100

func findDeadEnds(t *machine.Topology) map[string][]string {
	ways, bound := map[machine.DeadLetter][]string{}, map[string]*fanOut{}
	for def := range t.AllNamed {
		if to := def.DeadLetter; to.Leads() && len(ways[to]) < mostSources {
			ways[to] = append(ways[to], def.Name)
		}
	}
	sources := map[string][]string{ParkingQueue: nil}
	if len(ways) == 0 {
		return sources
	}
	for ex := range t.Exchanges {
		kind := ExchangeKind(ex.Kind)
		bound[ex.Name] = &fanOut{byKey: kind == Direct || kind == Topic || kind == ConsistentHash, exchanges: []string{ex.Alternate}}
	}
	for d := range t.Bindings {
		if f := bound[d.Exchange]; d.Queue != "" {
			f.queues = append(f.queues, d.Queue)
		} else {
			f.exchanges = append(f.exchanges, d.Destination)
		}
	}
	for to, from := range ways {
		for _, target := range targetsOf(t, bound, to) {
			if all := sources[target]; len(all) < mostSources || all[len(all)-1] > from[0] {
				all = append(all, from...)
				slices.Sort(all)
				sources[target] = all[:min(len(all), mostSources)]
			}
		}
	}
	return sources
}

// fanOut is all that an exchange leads to.
type fanOut struct {
	byKey             bool // the routing key decides among them
	queues, exchanges []string
}

// targetsOf returns the queues that a dead letter may reach, each once.
func targetsOf(t *machine.Topology, bound map[string]*fanOut, to machine.DeadLetter) (names []string) {
	if f := bound[to.Exchange]; to.RoutingKey != "" && (f == nil || f.byKey) {
		ids, _ := t.Route(to.Exchange, to.RoutingKey, nil, nil) // after an error dead letters are parked
		for _, id := range ids {
			names = append(names, t.NameOf(id))
		}
		return names
	}
	seen := map[string]bool{}
	for next := []string{to.Exchange}; len(next) > 0; next = next[1:] {
		if f := bound[next[0]]; f != nil && !seen[next[0]] {
			seen[next[0]] = true
			names, next = append(names, f.queues...), append(next, f.exchanges...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
