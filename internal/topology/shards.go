package topology

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A queue with Settings.Shards consists of that many ordinary queues, its shards. Shards have reserved names, consecutive ids, and the
// settings of the declared queue. The sharded queue itself has no QueueDef. It is a name in the routing table, whose id is that of the
// first shard with shardedBit set. So bindings lead to it like to any queue, and after routing, PickShards replaces that id with one of the
// shards.

// shardedBit is set in the id under which the routing table knows a sharded queue.
const shardedBit model.QueueID = 1 << 63

// ShardedQueue is a queue with shards. It never changes.
type ShardedQueue struct {
	Name   string
	First  model.QueueID // the id of shard 0
	Shards int
	hash   route.Hash
}

// Has reports whether the queue with that id is a shard of w.
func (w *ShardedQueue) Has(id model.QueueID) bool {
	return id >= w.First && id-w.First < model.QueueID(w.Shards)
}

// ShardOf returns the shard that gets the messages of a message group.
func (w *ShardedQueue) ShardOf(group string) model.QueueID { return w.hash.Pick(group) }

// Sharded returns the queue of that name if it has shards, and else nil.
func (t *Topology) Sharded(name string) *ShardedQueue { return t.shardedOf(t.Target(name)) }

// shardedOf is Sharded for an id from the routing table.
func (t *Topology) shardedOf(target model.QueueID) *ShardedQueue {
	if target&shardedBit == 0 {
		return nil
	}
	return t.sharded[target&^shardedBit]
}

// QueuesOf returns the queue of that name, or its shards in order. It returns nothing if the name is unknown.
func (t *Topology) QueuesOf(name string) (all []model.QueueDef) {
	if def, ok := t.Queue(name); ok {
		return []model.QueueDef{def}
	}
	if w := t.Sharded(name); w != nil {
		for id := w.First; w.Has(id); id++ {
			def, _ := t.QueueByID(id)
			all = append(all, def)
		}
	}
	return all
}

// Named is like Queue, but also finds a sharded queue, to which it gives the id of its first shard.
func (t *Topology) Named(name string) (model.QueueDef, bool) {
	w := t.Sharded(name)
	if w == nil {
		return t.Queue(name)
	}
	def, ok := t.QueueByID(w.First)
	def.Name = name
	return def, ok
}

// AllNamed is like Queues, but yields each sharded queue once, as Named returns it, in place of its shards.
func (t *Topology) AllNamed(yield func(model.QueueDef) bool) {
	if len(t.sharded) == 0 {
		t.Queues(yield)
		return
	}
	t.Targets(func(name string, id model.QueueID) bool {
		def, _ := t.QueueByID(id &^ shardedBit)
		if id&shardedBit == 0 && def.IsShard() {
			return true
		}
		def.Name = name
		return yield(def)
	})
}

// NameOf returns the name that a queue was declared by. id may come from Route. The name is empty if the queue is gone.
func (t *Topology) NameOf(id model.QueueID) string {
	def, _ := t.QueueByID(id &^ shardedBit)
	return def.DeclaredName()
}

// AnySharded reports whether a result of Route needs PickShards. Such a result is sorted by id, so sharded queues come last.
func AnySharded(targets []model.QueueID) bool {
	return len(targets) > 0 && targets[len(targets)-1]&shardedBit != 0
}

// PickShards replaces each sharded queue in a result of Route with the shard for a message. The shard is chosen by the message's GroupID,
// or else by its id.
func (t *Topology) PickShards(targets []model.QueueID, group, id string) {
	if !AnySharded(targets) {
		return
	}
	for i, target := range targets {
		if w := t.shardedOf(target); w != nil {
			targets[i] = w.hash.Pick(cmp.Or(group, id))
		}
	}
	slices.Sort(targets)
}

// RouteMessage is RouteKeys and Pick for a message that has its id.
func (t *Topology) RouteMessage(m *model.Message) ([]model.QueueID, error) {
	return t.RouteFrom(m.Exchange, m, m.Content(nil))
}

// RouteFrom is RouteMessage for a message with that content, which begins at another exchange than its own.
func (t *Topology) RouteFrom(exchange string, m *model.Message, content route.Content) ([]model.QueueID, error) {
	targets, err := t.RouteContent(exchange, m.RoutingKey, m.MoreKeys, m.Headers, &content, nil, false)
	t.PickShards(targets, m.GroupID, m.ID)
	return slices.Compact(targets), err // one key may name a sharded queue, and another one of its shards
}

// addShards adds a sharded queue that does not exist yet.
func (e *editor) addShards(d model.Settings) error {
	if btree.Len(e.queueNames)-1+d.Shards > e.limits.Queues {
		return route.TooMany(fmt.Sprintf("queue %q with %d shards", d.Name, d.Shards), e.limits.Queues, "queues")
	}
	first := e.nextID
	for i, shard := 0, d; i < d.Shards; i++ {
		shard.Name = model.ShardName(d.Name, i)
		if err := e.createQueue(shard); err != nil {
			return err
		}
	}
	e.addSharded(d.Name, first, d.Shards)
	return nil
}

func (e *editor) addSharded(name string, first model.QueueID, n int) {
	w := &ShardedQueue{Name: name, First: first, Shards: n}
	for i := range n {
		w.hash = w.hash.With(model.ShardName(name, i), first+model.QueueID(i))
	}
	e.writeSharded()[first] = w
	e.routes.AddQueue(name, first|shardedBit)
	e.done()
}

func (e *editor) removeSharded(w *ShardedQueue) {
	for i := range w.Shards {
		e.routes.Each()
		e.removeQueue(model.ShardName(w.Name, i))
	}
	delete(e.writeSharded(), w.First)
	e.routes.RemoveQueue(w.Name)
	e.done()
}

// writeSharded returns the map of sharded queues, copied so that it may be changed.
func (e *editor) writeSharded() map[model.QueueID]*ShardedQueue {
	t := e.write()
	if !e.ownSharded {
		shared := t.sharded
		t.sharded = make(map[model.QueueID]*ShardedQueue, len(shared)+1)
		e.ownSharded = true
		maps.Copy(t.sharded, shared)
	}
	return t.sharded
}

// findSharded adds the sharded queues for the shards that were decoded. It fails unless every shard belongs to a complete set.
func (e *editor) findSharded() error {
	var firsts []model.QueueDef
	strays := 0
	for def := range e.Queues {
		if def.Shards != 0 {
			strays++
		}
		if def.Shards != 0 && def.Name == model.ShardName(def.DeclaredName(), 0) {
			firsts = append(firsts, def)
		}
	}
	for _, first := range firsts {
		name, want := first.DeclaredName(), first.Settings
		for i := range first.Shards {
			want.Name = model.ShardName(name, i)
			if def, ok := e.QueueByID(first.ID + model.QueueID(i)); !ok || !def.Equal(want) {
				return wire.ErrMalformed
			}
		}
		if _, taken := e.Named(name); taken {
			return wire.ErrMalformed
		}
		strays -= first.Shards
		e.addSharded(name, first.ID, first.Shards)
	}
	if strays != 0 {
		return wire.ErrMalformed
	}
	return nil
}

// ShardGroups returns the Raft groups of the shards of each sharded queue that spans several groups.
func (t *Topology) ShardGroups() (all [][]uint64) {
	for _, first := range slices.Sorted(maps.Keys(t.sharded)) {
		var groups []uint64
		for id := first; t.sharded[first].Has(id); id++ {
			groups = append(groups, t.Group(id))
		}
		slices.Sort(groups)
		groups = slices.Compact(groups)
		if len(groups) > 1 {
			all = append(all, groups)
		}
	}
	return all
}
