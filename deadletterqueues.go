package bourse

import (
	"slices"
	"weak"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// DeadLetterQueues maps each dead-letter queue to its source queues, of which it lists the first 100 by name. If routing depends on the
// message's key or headers, every reachable queue counts, except with DeadLetter.DefaultExchange, which can reach all queues.
// ParkingQueue, the fallback of all queues, is listed without sources.
//
// The result is cached until the declarations change, and must not be modified.
func (b *Broker) DeadLetterQueues() map[string][]string {
	t := b.latestTopology()
	return b.deadLetterQueuesIn(t)
}

func (b *Broker) deadLetterQueuesIn(t *topology.Topology) map[string][]string {
	cached := b.deadLetterSources.Load()
	if cached == nil || cached.of.Value() != t {
		cached = &deadLetterSources{weak.Make(t), findDeadLetterSources(t)}
		b.deadLetterSources.Store(cached)
	}
	return cached.sources
}

// deadLetterSources caches the result of DeadLetterQueues for one topology.
type deadLetterSources struct {
	of      weak.Pointer[topology.Topology]
	sources map[string][]string
}

// maxSources bounds the result if thousands of queues dead-letter to thousands of others.
const maxSources = 100

// findDeadLetterSources computes the result of DeadLetterQueues.
func findDeadLetterSources(t *topology.Topology) map[string][]string {
	byTarget, bound := map[model.DeadLetter][]string{}, map[string]*exchangeTargets{}
	for def := range t.AllNamed {
		if to := def.DeadLetter; to.HasTarget() && !def.IsDelayQueue() && len(byTarget[to]) < maxSources {
			byTarget[to] = append(byTarget[to], def.Name)
		}
	}
	sources := map[string][]string{ParkingQueue: nil}
	if len(byTarget) == 0 {
		return sources
	}
	for ex := range t.Exchanges {
		kind := ExchangeKind(ex.Kind)
		byKey := kind == Direct || kind == Topic || kind == ConsistentHash && ex.HashHeader == "" && ex.HashProperty == ""
		bound[ex.Name] = &exchangeTargets{byKey: byKey, exchanges: []string{ex.Alternate}}
	}
	for d := range t.Bindings {
		if f := bound[d.Exchange]; d.Queue != "" {
			f.queues = append(f.queues, d.Queue)
		} else {
			f.exchanges = append(f.exchanges, d.Destination)
		}
	}
	for to, from := range byTarget {
		for _, target := range targetsOf(t, bound, to) {
			if all := sources[target]; len(all) < maxSources || all[len(all)-1] > from[0] {
				all = append(all, from...)
				slices.Sort(all)
				sources[target] = all[:min(len(all), maxSources)]
			}
		}
	}
	return sources
}

// exchangeTargets lists all targets of an exchange.
type exchangeTargets struct {
	byKey             bool // the routing key selects among them
	queues, exchanges []string
}

// targetsOf returns the queues that a dead letter may reach, each once.
func targetsOf(t *topology.Topology, bound map[string]*exchangeTargets, to model.DeadLetter) (names []string) {
	if f := bound[to.Exchange]; (to.RoutingKey != "" || to.EmptyKey) && (f == nil || f.byKey) {
		for _, id := range t.ReachWithKey(to.Exchange, to.RoutingKey) {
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
