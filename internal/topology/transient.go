package topology

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// TransientsAfter returns the transient queues with an id above after, by ascending id, and the number of all transient queues.
func (t *Topology) TransientsAfter(after model.QueueID) (newer []model.QueueDef, all int) {
	btree.AscendGreaterOrEqual(t.transients, numbered{id: after + 1}, func(n numbered) bool {
		newer = append(newer, *n.def)
		return true
	})
	return newer, btree.Len(t.transients)
}

// EndedTransients returns the transient queues that the last change has removed. One command may make several changes.
func (t *Topology) EndedTransients() []model.QueueID { return t.ended }

// AllTransient reports whether nothing in ds outlives the process: there are only transient queues, and bindings to them. A new queue with
// a single active consumer does not qualify, because its id is part of its epochs, which must keep rising after a restart.
func (t *Topology) AllTransient(ds []model.Declaration) bool {
	coming := make(map[string]bool)
	for _, d := range ds {
		if q, ok := d.(model.Settings); ok && q.Transient && !q.SingleActiveConsumer {
			coming[q.Name] = true
		}
	}
	transient := func(name string) bool {
		def, ok := t.Named(name)
		return ok && def.Transient || !ok && coming[name]
	}
	return len(ds) > 0 && !slices.ContainsFunc(ds, func(d model.Declaration) bool {
		switch d := d.(type) {
		case model.Settings:
			return !transient(d.Name)
		case route.Binding:
			return d.Queue == "" || !transient(d.Queue)
		}
		return true
	})
}

// WithoutTransient returns t without its transient queues and exchanges, or t itself if it has none.
func (t *Topology) WithoutTransient() *Topology {
	change := t.edit()
	for d := range t.Exchanges {
		if d.Transient {
			change.routes.RemoveExchange(d.Name)
		}
	}
	for n := range btree.All(t.transients) {
		change.removeQueue(n.def.Name)
	}
	return change.done()
}

// TransientCount returns the number of transient queues.
func (t *Topology) TransientCount() int { return btree.Len(t.transients) }
