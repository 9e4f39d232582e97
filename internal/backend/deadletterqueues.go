package backend

import (
	"slices"
	"sync/atomic"
	"weak"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// DeadLetterQueues caches the dead-letter queues of the latest topology. It is safe for concurrent use.
type DeadLetterQueues struct {
	cached atomic.Pointer[deadLetterSources]
}

type deadLetterSources struct {
	of      weak.Pointer[topology.Topology]
	sources map[string][]string
}

// In returns what bourse.Broker.DeadLetterQueuesContext describes.
func (d *DeadLetterQueues) In(t *topology.Topology) map[string][]string {
	cached := d.cached.Load()
	if cached == nil || cached.of.Value() != t {
		cached = &deadLetterSources{weak.Make(t), findDeadLetterSources(t)}
		d.cached.Store(cached)
	}
	return cached.sources
}

// maxSources bounds the result if thousands of queues dead-letter to thousands of others.
const maxSources = 100

// findDeadLetterSources computes the result of DeadLetterQueues.In.
func findDeadLetterSources(t *topology.Topology) map[string][]string {
	byTarget, bound := map[model.DeadLetter][]string{}, map[string]*exchangeTargets{}
	for def := range t.AllNamed {
		if to := def.DeadLetter; to.HasTarget() && !def.IsDelayQueue() && len(byTarget[to]) < maxSources {
			byTarget[to] = append(byTarget[to], def.Name)
		}
	}
	sources := map[string][]string{model.ParkingQueue: nil}
	if len(byTarget) == 0 {
		return sources
	}
	for ex := range t.Exchanges {
		hashesKey := ex.Kind == route.ConsistentHash && ex.HashHeader == "" && ex.HashProperty == ""
		byKey := ex.Kind == route.Direct || ex.Kind == route.Topic || hashesKey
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
