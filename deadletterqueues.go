package bourse

import (
	"slices"
	"weak"

	"github.com/boursemq/bourse/internal/machine"
)

// DeadLetterQueues maps each dead-letter queue to its source queues, of which it lists the first 100 by name. If routing depends on the
// message's key or headers, every reachable queue counts. ParkingQueue, the fallback of all queues, is listed without sources.
//
// The result is cached until the declarations change, and must not be modified.
func (b *Broker) DeadLetterQueues() map[string][]string {
	t, _ := b.backend.Topology()
	known := b.deadEnds.Load()
	if known == nil || known.of.Value() != t {
		known = &deadEnds{weak.Make(t), findDeadEnds(t)}
		b.deadEnds.Store(known)
	}
	return known.sources
}

// deadEnds caches the result of DeadLetterQueues for one topology.
type deadEnds struct {
	of      weak.Pointer[machine.Topology]
	sources map[string][]string
}

// mostSources bounds the result if thousands of queues dead-letter to thousands of others.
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

// fanOut lists all targets of an exchange.
type fanOut struct {
	byKey             bool // the routing key selects among them
	queues, exchanges []string
}

// targetsOf returns the queues that a dead letter may reach, each once.
func targetsOf(t *machine.Topology, bound map[string]*fanOut, to machine.DeadLetter) (names []string) {
	if f := bound[to.Exchange]; (to.RoutingKey != "" || to.EmptyKey) && (f == nil || f.byKey) {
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
			names = append(names, f.queues...)
			next = append(next, f.exchanges...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
