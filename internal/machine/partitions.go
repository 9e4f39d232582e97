package machine

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A queue with Settings.Shards is that many ordinary queues, its partitions. The API calls them shards.
// Partitions have reserved names, consecutive ids, and the settings of the whole. The whole has no QueueDef. It is a name in the routing
// table, whose id is that of the first partition with wholeBit added. So bindings lead to it as to any queue, and whoever routes a
// message replaces that id by a partition, see Pick.

const (
	// MaxPartitions is the highest Settings.Shards.
	MaxPartitions = 256
	// MaxWholeName is the length of the longest name that leaves room for those of the partitions.
	MaxWholeName = route.MaxNameBytes - len(partitionPrefix) - len(".255")

	partitionPrefix         = "bourse.shard."
	wholeBit        QueueID = 1 << 63
)

// PartitionName returns the name of a partition, counted from 0. Keys are hashed with it, so it is a format.
func PartitionName(whole string, i int) string {
	return partitionPrefix + whole + "." + strconv.Itoa(i)
}

// IsPartition reports whether d are the settings of one partition.
func (d *Settings) IsPartition() bool {
	return d.Shards != 0 && strings.HasPrefix(d.Name, partitionPrefix)
}

// IsWhole reports whether d has partitions, and is not one of them.
func (d *Settings) IsWhole() bool { return d.Shards != 0 && !d.IsPartition() }

// WholeName returns the name that the queue was declared by: for a partition that of the whole, else its own.
func (d *Settings) WholeName() string {
	if d.Shards == 0 {
		return d.Name
	}
	return WholeName(d.Name)
}

// WholeName returns the declared name of the queue that a name is a shard of, or else the name itself.
func WholeName(name string) string {
	rest, ok := strings.CutPrefix(name, partitionPrefix)
	if dot := strings.LastIndexByte(rest, '.'); ok && dot >= 0 {
		return rest[:dot]
	}
	return name
}

// validateStored is Validate for settings that may be those of a partition.
func (d Settings) validateStored() *engine.InvalidError {
	d.Name = d.WholeName()
	return d.Validate()
}

// validatePartitions refuses what would let one partition end without the others, or would put all into one log.
func (d Settings) validatePartitions() *engine.InvalidError {
	switch {
	case d.Shards == 0:
	case d.Shards < 0 || d.Shards > MaxPartitions:
		return engine.Invalid("Queue.Shards", "is %d, want 0 to %d", d.Shards, MaxPartitions)
	case len(d.WholeName()) > MaxWholeName:
		return engine.Invalid("Queue.Name", "has %d bytes, the limit with Shards is %d", len(d.Name), MaxWholeName)
	case d.Transient:
		return engine.Invalid("Queue.Shards", "is set together with Transient: a queue with shards is durable")
	case d.Expires != 0:
		return engine.Invalid("Queue.Shards", "is set together with Expires: one shard could expire without the others")
	case d.AtomicSet != "":
		return engine.Invalid("Queue.Shards", "is set together with AtomicSet: the shards would share one log")
	}
	return nil
}

// Whole is a queue with partitions. It never changes.
type Whole struct {
	Name       string
	First      QueueID // of partition 0
	Partitions int
	hash       route.Hash
}

// Has reports whether the queue with that id is a partition of w.
func (w *Whole) Has(id QueueID) bool { return id >= w.First && id-w.First < QueueID(w.Partitions) }

// Whole returns the queue of that name if it has partitions, and else nil.
func (t *Topology) Whole(name string) *Whole { return t.wholeOf(t.Target(name)) }

// wholeOf is Whole for an id of the routing table.
func (t *Topology) wholeOf(target QueueID) *Whole {
	if target&wholeBit == 0 {
		return nil
	}
	return t.wholes[target&^wholeBit]
}

// QueuesOf returns the queue of that name, or its partitions in their order. It returns none if there is no such name.
func (t *Topology) QueuesOf(name string) (all []QueueDef) {
	if def, ok := t.Queue(name); ok {
		return []QueueDef{def}
	}
	if w := t.Whole(name); w != nil {
		for id := w.First; w.Has(id); id++ {
			def, _ := t.QueueByID(id)
			all = append(all, def)
		}
	}
	return all
}

// Named is Queue, and also finds a whole. That has the id of its first partition.
func (t *Topology) Named(name string) (QueueDef, bool) {
	w := t.Whole(name)
	if w == nil {
		return t.Queue(name)
	}
	def, ok := t.QueueByID(w.First)
	def.Name = name
	return def, ok
}

// AllNamed is Queues with each whole, as Named returns it, in the place of its partitions.
func (t *Topology) AllNamed(yield func(QueueDef) bool) {
	if len(t.wholes) == 0 {
		t.Queues(yield)
		return
	}
	t.Targets(func(name string, id QueueID) bool {
		def, _ := t.QueueByID(id &^ wholeBit)
		if id&wholeBit == 0 && def.IsPartition() {
			return true
		}
		def.Name = name
		return yield(def)
	})
}

// NameOf returns the name that a queue was declared by. id may come from Route. The name is empty if the queue is gone.
func (t *Topology) NameOf(id QueueID) string {
	def, _ := t.QueueByID(id &^ wholeBit)
	return def.WholeName()
}

// AnyWhole reports whether a result of Route needs Pick. It is in the order of the ids, so wholes are last.
func AnyWhole(targets []QueueID) bool {
	return len(targets) > 0 && targets[len(targets)-1]&wholeBit != 0
}

// Pick replaces each whole in a result of t.Route by the partition for a message with that GroupID and id. The key is the GroupID, or else
// the id.
func (t *Topology) Pick(targets []QueueID, group, id string) {
	if !AnyWhole(targets) {
		return
	}
	for i, target := range targets {
		if w := t.wholeOf(target); w != nil {
			targets[i] = w.hash.Pick(cmp.Or(group, id))
		}
	}
	slices.Sort(targets)
}

// RouteMessage is RouteKeys and Pick for a message that has its id.
func (t *Topology) RouteMessage(m *Message) ([]QueueID, error) {
	targets, err := t.RouteKeys(m.Exchange, m.RoutingKey, m.MoreKeys, m.Headers, nil, false)
	t.Pick(targets, m.GroupID, m.ID)
	return slices.Compact(targets), err // one key may name a whole, and another its partition
}

// addPartitions adds a whole that does not exist.
func (e *editor) addPartitions(d Settings) error {
	if btree.Len(e.queueNames)-1+d.Shards > e.limits.Queues {
		return route.TooMany(fmt.Sprintf("queue %q with %d shards", d.Name, d.Shards), e.limits.Queues, "queues")
	}
	first := e.nextID
	for i, partition := 0, d; i < d.Shards; i++ {
		partition.Name = PartitionName(d.Name, i)
		if err := e.createQueue(partition); err != nil {
			return err
		}
	}
	e.addWhole(d.Name, first, d.Shards)
	return nil
}

func (e *editor) addWhole(name string, first QueueID, n int) {
	w := &Whole{Name: name, First: first, Partitions: n}
	for i := range n {
		w.hash = w.hash.With(PartitionName(name, i), first+QueueID(i))
	}
	e.writeWholes()[first] = w
	e.routes.AddQueue(name, first|wholeBit)
	e.done()
}

func (e *editor) removeWhole(w *Whole) {
	for i := range w.Partitions {
		e.routes.Each()
		e.removeQueue(PartitionName(w.Name, i))
	}
	delete(e.writeWholes(), w.First)
	e.routes.RemoveQueue(w.Name)
	e.done()
}

// writeWholes returns the map to change.
func (e *editor) writeWholes() map[QueueID]*Whole {
	t := e.write()
	if !e.ownWholes {
		shared := t.wholes
		t.wholes = make(map[QueueID]*Whole, len(shared)+1)
		e.ownWholes = true
		maps.Copy(t.wholes, shared)
	}
	return t.wholes
}

// findWholes adds the wholes of the partitions that were decoded. Each must have all of its partitions, and there must be no others.
func (e *editor) findWholes() error {
	var firsts []QueueDef
	strays := 0
	for def := range e.Queues {
		if def.Shards != 0 {
			strays++
		}
		if def.Shards != 0 && def.Name == PartitionName(def.WholeName(), 0) {
			firsts = append(firsts, def)
		}
	}
	for _, first := range firsts {
		name, want := first.WholeName(), first.Settings
		for i := range first.Shards {
			want.Name = PartitionName(name, i)
			if def, ok := e.QueueByID(first.ID + QueueID(i)); !ok || !def.Equal(want) {
				return wire.ErrMalformed
			}
		}
		if _, taken := e.Named(name); taken {
			return wire.ErrMalformed
		}
		strays -= first.Shards
		e.addWhole(name, first.ID, first.Shards)
	}
	if strays != 0 {
		return wire.ErrMalformed
	}
	return nil
}

// Apart returns for each whole the Raft groups of its partitions, if those are several.
func (t *Topology) Apart() (all [][]uint64) {
	for _, first := range slices.Sorted(maps.Keys(t.wholes)) {
		var groups []uint64
		for id := first; t.wholes[first].Has(id); id++ {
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

// ShardName returns the name of a partition, and "" for any other queue.
func (d *Settings) ShardName() string {
	if d.Shards == 0 {
		return ""
	}
	return d.Name
}
