package topology

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxGroups is the highest Grouping.MaxGroups.
const MaxGroups = 1024

// raftGroup is a Raft group as the topology records it.
type raftGroup struct {
	number uint64
	last   model.QueueID // the newest queue that it was given, which may be deleted
}

// home is the group of a queue.
type home struct {
	id    model.QueueID
	group uint64
}

// OwnLog returns the number of the log for a queue that is in no group.
func OwnLog(id model.QueueID) uint64 { return uint64(id) + 1 }

// Group returns the number of the group of a queue; 0: it is in none.
func (t *Topology) Group(id model.QueueID) uint64 {
	h, _ := btree.Find(t.homes, home{id: id})
	return h.group
}

func (t *Topology) findGroup(number uint64) (int, bool) {
	return slices.BinarySearchFunc(t.raftGroups, number, func(g raftGroup, n uint64) int { return cmp.Compare(g.number, n) })
}

// Grouping is what the proposer of a declaration says about groups. With the zero value each new queue gets a log of its own.
type Grouping struct {
	MaxGroups int // groups that there may be
	Loads     []Load
	// Replicas is the default of Settings.Replicas. It is 0 where every node stores every group, so that any queues may share one.
	Replicas int
}

// Load is the commands a second of a group.
type Load struct {
	Group    uint64
	Commands uint32
}

// Stalled in Load.Commands marks a group that has lost its majority. It gets no new queues if others can take them.
const Stalled = math.MaxUint32

// AppendTo appends g to a command of AppendDeclare.
func (g Grouping) AppendTo(dst []byte) []byte {
	if g.MaxGroups == 0 {
		return dst
	}
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(g.MaxGroups)), uint64(len(g.Loads)))
	for _, l := range g.Loads {
		dst = wire.AppendUvarint(wire.AppendUvarint(dst, l.Group), uint64(l.Commands))
	}
	if g.Replicas != 0 {
		dst = wire.AppendUvarint(dst, uint64(g.Replicas))
	}
	return dst
}

func DecodeGrouping(r *wire.Reader) (g Grouping) {
	g.MaxGroups = int(min(r.Uvarint(), MaxGroups))
	for range r.Count(2) {
		g.Loads = append(g.Loads, Load{r.Uvarint(), model.DecodeUint32(r)})
	}
	if r.Len() > 0 {
		g.Replicas = int(min(r.Uvarint(), model.MaxNodes))
	}
	return g
}

// AssignGroups gives each new queue a group: that of its AtomicSet, else an empty one, else a new one, else the one with the least to do. A
// queue counts as one command a second there. A partition chooses among the groups with the fewest others of its whole. If there are new
// queues, t must not be shared yet.
//
// A group has as many replicas as the most demanding of its queues. So queues share groups only with others of the same Replicas where they
// can, and each value of Replicas may have a quarter of g.Most groups even if that makes more than g.Most.
func (t *Topology) AssignGroups(created []model.QueueDef, g Grouping) {
	if g.MaxGroups == 0 || len(created) == 0 {
		return
	}
	t.raftGroups = slices.Clone(t.raftGroups)
	work, sets := make([]uint64, len(t.raftGroups)), map[string]int{}
	replicas := make([]int, len(work))
	wanted := func(def *model.QueueDef) int { return int(bit(g.Replicas != 0)) * cmp.Or(def.Replicas, g.Replicas) }
	count := func(def *model.QueueDef, i int) {
		replicas[i] = max(replicas[i], wanted(def))
		work[i]++
		if def.AtomicSet != "" {
			sets[def.AtomicSet] = i
		}
	}
	for q := range btree.All(t.queueIDs) {
		if i, ok := t.findGroup(t.Group(q.id)); ok {
			count(q.def, i)
		}
	}
	for _, l := range g.Loads {
		if i, ok := t.findGroup(l.Group); ok && l.Commands == Stalled && g.Replicas != 0 {
			work[i] = Stalled
			replicas[i] = -1
		} else if ok && work[i] > 0 {
			work[i] += uint64(l.Commands)
		}
	}
	var siblings map[int]int // the partitions of the last whole in each group
	for _, def := range created {
		if def.Shards == 0 || t.sharded[def.ID] != nil {
			siblings = map[int]int{}
		}
		i, known := sets[def.AtomicSet]
		if !known {
			want, alike := wanted(&def), 0
			for _, n := range replicas {
				alike += int(bit(n == want))
			}
			if (len(work) < g.MaxGroups || alike < (g.MaxGroups+3)/4 && len(work) < MaxGroups) && !slices.Contains(work, 0) {
				t.raftGroups = append(t.raftGroups, raftGroup{number: OwnLog(def.ID)})
				work = append(work, 0)
				replicas = append(replicas, 0)
			}
			unlike := func(i int) int { return int(bit(work[i] != 0 && replicas[i] != want)) }
			for other := range work {
				if cmp.Or(unlike(other)-unlike(i), siblings[other]-siblings[i], cmp.Compare(work[other], work[i])) < 0 {
					i = other
				}
			}
		}
		siblings[i]++
		count(&def, i)
		t.raftGroups[i].last = def.ID
		btree.ReplaceOrInsert(t.homes, home{def.ID, t.raftGroups[i].number})
	}
}

// Plan is what a group has to hold by one topology.
type Plan struct {
	Group    uint64
	Queues   []model.QueueID // ascending
	Last     model.QueueID
	Topology *Topology
}

// Plans returns one for each group, by ascending number.
func (t *Topology) Plans() []Plan {
	plans := make([]Plan, len(t.raftGroups))
	for i, g := range t.raftGroups {
		plans[i] = Plan{Group: g.number, Last: g.last, Topology: t}
	}
	for h := range btree.All(t.homes) {
		i, _ := t.findGroup(h.group)
		plans[i].Queues = append(plans[i].Queues, h.id)
	}
	return plans
}

// Outline is a Plan without the settings of its queues. It is enough to tell whether a group has followed the plan.
type Outline struct {
	Queues     []model.QueueID
	Last, Next model.QueueID // the newest queue that the group was given; the id of the topology's next queue
}

// Outline returns the outline of p.
func (p Plan) Outline() Outline { return Outline{p.Queues, p.Last, p.Topology.nextID} }

// Same reports whether a group that has followed one of two outlines has followed the other.
func (o Outline) Same(other Outline) bool {
	return o.Last == other.Last && slices.Equal(o.Queues, other.Queues)
}

// Needs returns what the queues ask of each log other than that of the declarations, by ascending number. The parking queue holds the dead
// letters and flows of all queues, so it asks for as much as any of them.
func (t *Topology) Needs() []engine.Need {
	needs, most := make([]engine.Need, len(t.raftGroups)), 0
	for i, g := range t.raftGroups {
		needs[i].Group = g.number
	}
	for q := range btree.All(t.queueIDs) {
		i, grouped := t.findGroup(t.Group(q.id))
		if !grouped {
			i, needs = len(needs), append(needs, engine.Need{Group: OwnLog(q.id)})
		}
		n := &needs[i]
		n.Queues++
		n.Default = n.Default || q.def.Replicas == 0
		most = max(most, q.def.Replicas)
		n.Replicas = max(n.Replicas, q.def.Replicas)
		if q.def.Shards != 0 {
			n.ShardsOf = append(n.ShardsOf, uint64(t.Sharded(q.def.DeclaredName()).First))
		}
	}
	slices.SortFunc(needs, func(a, b engine.Need) int { return cmp.Compare(a.Group, b.Group) })
	needs[0].Replicas = most
	return needs
}

// AppendGroups encodes the groups for a snapshot of the metadata group: count, then number, last and the queues of each.
func (t *Topology) AppendGroups(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(t.raftGroups)))
	for _, p := range t.Plans() {
		dst = model.AppendTargets(wire.AppendUvarint(wire.AppendUvarint(dst, p.Group), uint64(p.Last)), p.Queues)
	}
	return dst
}

func (t *Topology) DecodeGroups(r *wire.Reader) {
	before := OwnLog(model.ParkingID)
	for range r.Count(3) {
		g, last := raftGroup{r.Uvarint(), model.QueueID(r.Uvarint())}, model.QueueID(0)
		if g.number <= before || g.last >= t.nextID || g.number > OwnLog(g.last) {
			r.Fail()
		}
		t.raftGroups = append(t.raftGroups, g)
		before = g.number
		for range r.Count(1) {
			id := model.QueueID(r.Uvarint())
			if _, twice := btree.ReplaceOrInsert(t.homes, home{id, g.number}); twice || id <= last || id > g.last || t.Deleted(id) {
				r.Fail()
			}
			last = id
		}
	}
}

func (t *Topology) CheckGroups() {
	for h := range btree.All(t.homes) {
		i, ok := t.findGroup(h.group)
		invariant.Check(ok && h.id <= t.raftGroups[i].last && !t.Deleted(h.id), "machine 6: queue %d is in group %d", h.id, h.group)
	}
}

// HasGroups reports whether any Raft group was assigned.
func (t *Topology) HasGroups() bool { return len(t.raftGroups) > 0 }

// WithoutGroups returns a copy of t for a single process, which has neither Raft groups nor Reroutes.
func (t *Topology) WithoutGroups() *Topology {
	next := t.Clone()
	next.raftGroups = nil
	next.Reroutes = 0
	btree.Clear(next.homes)
	return next
}
