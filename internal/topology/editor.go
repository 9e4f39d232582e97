package topology

import (
	"fmt"
	"math"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// editor derives one topology from another. It copies at the first real change, so without a change the result is the original.
type editor struct {
	*Topology
	copied  bool
	routes  route.Editor // of its Table
	created []model.QueueDef
	removed []model.QueueDef

	ownSchedules bool // its tree of schedules is not shared
	ownSharded   bool // its map of sharded queues is not shared
}

func (t *Topology) edit() editor { return editor{Topology: t, routes: t.Table.Edit()} }

func (e *editor) write() *Topology {
	if !e.copied {
		e.Topology = e.Clone()
		e.copied = true
	}
	return e.Topology
}

// done returns the topology with all changes.
func (e *editor) done() *Topology {
	e.expireDelayQueues()
	if e.routes.Table != e.Table {
		e.write().Table = e.routes.Table
	}
	return e.Topology
}

func (e *editor) addQueue(d model.Settings) error {
	if have, ok := e.Named(d.Name); ok {
		return d.Compare(have.Settings)
	}
	if d.Shards != 0 {
		return e.addShards(d)
	}
	return e.createQueue(d)
}

// lastEpochs is the highest queue id that fits into an epoch.
const lastEpochs model.QueueID = math.MaxUint32

func (e *editor) createQueue(d model.Settings) error {
	if btree.Len(e.queueNames)-1 >= e.limits.Queues {
		return route.TooMany(fmt.Sprintf("queue %q", d.Name), e.limits.Queues, "queues")
	}
	if d.SingleActiveConsumer && e.nextID > lastEpochs {
		return errtext.Errorf("queue %q: no queue id is left for a queue with SingleActiveConsumer: %w", d.Name, engine.ErrTooMany)
	}
	t := e.write()
	q := &model.QueueDef{ID: t.nextID, Settings: d}
	t.nextID++
	e.addDef(q)
	e.created = append(e.created, *q)
	return nil
}

func (e *editor) addDef(q *model.QueueDef) {
	e.routes.AddQueue(q.Name, q.ID)
	e.write().put(q)
	e.done()
}

func (e *editor) removeQueue(name string) {
	if w := e.Sharded(name); w != nil {
		e.removeSharded(w)
		return
	}
	q, ok := btree.Find(e.queueNames, named[*model.QueueDef]{name: name})
	if !ok {
		return
	}
	t := e.write()
	e.routes.RemoveQueue(name)
	btree.Delete(t.queueNames, q)
	btree.Delete(t.queueIDs, numbered{id: q.value.ID})
	btree.Delete(t.updated, updated{id: q.value.ID})
	btree.Delete(t.owners, owned{id: q.value.ID})
	btree.Delete(t.homes, home{id: q.value.ID})
	if _, was := btree.Delete(t.transients, numbered{id: q.value.ID}); was {
		t.ended = append(t.ended, q.value.ID)
	}
	e.removed = append(e.removed, *q.value)
}

// WithUndeclared returns t with a queue that was declared after t, and its sibling shards. An older queue of that name must have been
// deleted in between, and is removed.
func (t *Topology) WithUndeclared(def model.QueueDef) *Topology {
	name, first := def.DeclaredName(), def.ID
	for i := range def.Shards {
		if def.Name == model.ShardName(name, i) {
			first -= model.QueueID(i)
		}
	}
	if have, ok := t.Named(name); ok && have.ID >= first {
		return t
	}
	e := t.edit()
	e.removeQueue(name)
	next := e.write().nextID
	e.nextID = first
	def.Name = name
	e.limits.Queues = model.MaxQueues
	_ = e.addQueue(def.Settings) // cannot fail, since the metadata group has accepted it
	e.nextID = max(e.nextID, next)
	return e.done()
}
