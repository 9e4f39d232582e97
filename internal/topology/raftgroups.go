package topology

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxGroups is the highest Grouping.MaxGroups.
const MaxGroups = 1024

// raftGroup is a Raft group as the topology records it.
type raftGroup struct {
	number uint64
	last   model.QueueID // the newest queue assigned to it, which may have been deleted
}

// home is the group of a queue.
type home struct {
	id    model.QueueID
	group uint64
}

// OwnLog returns the number of the log of a queue that is in no Raft group with others.
func OwnLog(id model.QueueID) uint64 { return uint64(id) + 1 }

// Group returns the number of the group of a queue; 0: it has a log of its own. No Raft group has the number of a local queue.
func (t *Topology) Group(id model.QueueID) uint64 {
	h, _ := btree.Find(t.homes, home{id: id})
	return h.group
}

func (t *Topology) findGroup(number uint64) (int, bool) {
	return slices.BinarySearchFunc(t.raftGroups, number, func(g raftGroup, n uint64) int { return cmp.Compare(g.number, n) })
}

// Grouping is the input from the proposer of a declaration for assigning Raft groups. With the zero value, each new queue gets its own log.
type Grouping struct {
	MaxGroups int // how many groups there may be
	Loads     []Load
	// Replicas is the default of Settings.Replicas. It is 0 if every node stores every group, in which case any queues may share a group.
	Replicas int
	// PerNode says that MaxGroups is a default by the size of the cluster, and not a limit that the user has set. Each value of Replicas may
	// then have that many groups, and a sharded queue a group for each shard. It needs machine.RulesOutages.
	PerNode bool
	// Local makes the exclusive queues local. It needs machine.RulesResilience.
	Local bool
}

// The bits of the last byte of a Grouping.
const (
	groupingPerNode = 1
	groupingLocal   = 2
)

// Load is the number of commands per second that a group handles.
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
	flags := groupingPerNode*bit(g.PerNode) | groupingLocal*bit(g.Local)
	if g.Replicas != 0 || flags != 0 {
		dst = wire.AppendUvarint(dst, uint64(g.Replicas))
	}
	if flags != 0 {
		dst = append(dst, byte(flags))
	}
	return dst
}

// DecodeGrouping reads what Grouping.AppendTo wrote.
func DecodeGrouping(r *wire.Reader) (g Grouping) {
	g.MaxGroups = int(min(r.Uvarint(), MaxGroups))
	for range r.Count(2) {
		g.Loads = append(g.Loads, Load{r.Uvarint(), model.DecodeUint32(r)})
	}
	if r.Len() > 0 {
		g.Replicas = int(min(r.Uvarint(), model.MaxNodes))
	}
	if r.Len() > 0 {
		flags := r.Byte()
		g.PerNode = flags&groupingPerNode != 0
		g.Local = flags&groupingLocal != 0
		if flags == 0 || flags > groupingPerNode|groupingLocal {
			r.Fail()
		}
	}
	return g
}

// AssignGroups assigns each new queue to a group. In order of preference, that is the group of its AtomicSet, an empty group, a new group,
// or the group with the lowest load. Each queue adds one command per second to its group's load. A shard chooses among the groups that have
// the fewest of its siblings. If there are new queues, t must not be shared yet.
//
// A group has as many replicas as the most demanding of its queues. So where possible, queues share a group only with queues of the same
// Replicas. Each value of Replicas may have a quarter of g.MaxGroups groups, even if the total then exceeds g.MaxGroups.
func (t *Topology) AssignGroups(created []model.QueueDef, g Grouping) {
	if g.MaxGroups == 0 || len(created) == 0 {
		return
	}
	t.raftGroups = slices.Clone(t.raftGroups)
	work, sets := make([]uint64, len(t.raftGroups)), t.groupsOfSets(created)
	replicas := make([]int, len(work))
	wanted := func(setting int) int { return int(bit(g.Replicas != 0)) * cmp.Or(setting, g.Replicas) }
	count := func(setting, i int) {
		replicas[i] = max(replicas[i], wanted(setting))
		work[i]++
	}
	t.eachGrouped(count)
	for _, l := range g.Loads {
		if i, ok := t.findGroup(l.Group); ok && l.Commands == Stalled && g.Replicas != 0 {
			work[i] = Stalled
			replicas[i] = -1
		} else if ok && work[i] > 0 {
			work[i] += uint64(l.Commands)
		}
	}
	var siblings map[int]int // how many shards of the present sharded queue each group has
	for _, def := range created {
		if g.Local && def.Exclusive {
			btree.ReplaceOrInsert(t.homes, home{def.ID, localGroup})
			continue
		}
		if def.Shards == 0 || t.sharded[def.ID] != nil {
			siblings = map[int]int{}
		}
		i, known := sets[def.AtomicSet]
		if !known {
			want, alike := wanted(def.Replicas), 0
			for _, n := range replicas {
				alike += int(bit(n == want))
			}
			if g.allowsAnother(len(work), alike, len(siblings)) && !slices.Contains(work, 0) {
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
		count(def.Replicas, i)
		if def.AtomicSet != "" {
			sets[def.AtomicSet] = i
		}
		t.raftGroups[i].last = def.ID
		btree.ReplaceOrInsert(t.homes, home{def.ID, t.raftGroups[i].number})
	}
}

// groupsOfSets returns, for each AtomicSet of created that has a queue in a Raft group, the index in raftGroups for its newest such queue.
func (t *Topology) groupsOfSets(created []model.QueueDef) map[string]int {
	groups, sought := map[string]int{}, map[string]bool{}
	for i := range created {
		sought[created[i].AtomicSet] = true
	}
	delete(sought, "")
	btree.DescendLessOrEqual(t.queueIDs, numbered{id: t.nextID}, func(q numbered) bool {
		if set := q.def.AtomicSet; sought[set] {
			if i, ok := t.findGroup(t.Group(q.id)); ok {
				groups[set] = i
				delete(sought, set)
			}
		}
		return len(sought) > 0
	})
	return groups
}

// eachGrouped calls f for each queue of a Raft group, with its Replicas and the index of that group in raftGroups. It runs for each
// declaration, so it merges the queues with their homes instead of looking each one up.
func (t *Topology) eachGrouped(f func(replicas, group int)) {
	homes := slices.AppendSeq(make([]home, 0, btree.Len(t.homes)), btree.All(t.homes))
	for q := range btree.All(t.queueIDs) {
		for len(homes) > 0 && homes[0].id < q.id {
			homes = homes[1:]
		}
		if len(homes) == 0 || homes[0].id != q.id {
			continue
		}
		if i, ok := t.findGroup(homes[0].group); ok {
			f(q.replicas, i)
		}
	}
}

// allowsAnother reports whether a queue may get a new group. Of all groups, alike have its number of replicas, and withSibling another of
// its shards.
func (g Grouping) allowsAnother(all, alike, withSibling int) bool {
	if g.PerNode {
		return all < MaxGroups && (alike < g.MaxGroups || withSibling >= alike)
	}
	return all < g.MaxGroups || alike < (g.MaxGroups+3)/4 && all < MaxGroups
}

// Plan is the queues that one Raft group must hold according to a topology.
type Plan struct {
	Group    uint64
	Queues   []model.QueueID // ascending
	Last     model.QueueID
	Topology *Topology
}

// Plans returns the plan of each group, by ascending number.
func (t *Topology) Plans() []Plan {
	plans := make([]Plan, len(t.raftGroups))
	for i, g := range t.raftGroups {
		plans[i] = Plan{Group: g.number, Last: g.last, Topology: t}
	}
	for h := range btree.All(t.homes) {
		if i, ok := t.findGroup(h.group); ok {
			plans[i].Queues = append(plans[i].Queues, h.id)
		}
	}
	return plans
}

// Outline is a Plan without the settings of its queues. It is enough to tell whether a group has carried out the plan.
type Outline struct {
	Queues     []model.QueueID
	Last, Next model.QueueID // the newest queue assigned to the group, and the id of the topology's next queue
}

// Outline returns the outline of p.
func (p Plan) Outline() Outline { return Outline{p.Queues, p.Last, p.Topology.nextID} }

// Same reports whether a group that has carried out one of the two outlines has carried out the other too.
func (o Outline) Same(other Outline) bool {
	return o.Last == other.Last && slices.Equal(o.Queues, other.Queues)
}

// Needs returns what the queues require of each log except the metadata group, by ascending number. The parking queue holds the dead
// letters and flows of all queues, so it requires as many replicas as any of them.
func (t *Topology) Needs() []logapi.Need {
	needs, most := make([]logapi.Need, len(t.raftGroups)), 0
	for i, g := range t.raftGroups {
		needs[i].Group = g.number
	}
	for q := range btree.All(t.queueIDs) {
		if t.IsLocal(q.id) {
			continue
		}
		i, grouped := t.findGroup(t.Group(q.id))
		if !grouped {
			i, needs = len(needs), append(needs, logapi.Need{Group: OwnLog(q.id)})
		}
		n := &needs[i]
		if n.Queues == 0 || q.def.Replicas > n.Replicas {
			n.Queue = q.def.DeclaredName()
		}
		n.Queues++
		n.Default = n.Default || q.def.Replicas == 0
		most = max(most, q.def.Replicas)
		n.Replicas = max(n.Replicas, q.def.Replicas)
		if q.def.Shards != 0 {
			n.ShardsOf = append(n.ShardsOf, uint64(t.Sharded(q.def.DeclaredName()).First))
		}
	}
	slices.SortFunc(needs, func(a, b logapi.Need) int { return cmp.Compare(a.Group, b.Group) })
	needs[0].Replicas = most
	return needs
}

// AppendGroups encodes the groups for a snapshot of the metadata group: count, then number, last and the queues of each. If there
// are local queues, they follow as one more group, without last.
func (t *Topology) AppendGroups(dst []byte) []byte {
	local := t.localIDs()
	dst = wire.AppendUvarint(dst, uint64(len(t.raftGroups)+min(len(local), 1)))
	for _, p := range t.Plans() {
		dst = model.AppendTargets(wire.AppendUvarint(wire.AppendUvarint(dst, p.Group), uint64(p.Last)), p.Queues)
	}
	if len(local) > 0 {
		dst = model.AppendTargets(wire.AppendUvarint(dst, localGroup), local)
	}
	return dst
}

// DecodeGroups reads what AppendGroups wrote. t must not be shared yet.
func (t *Topology) DecodeGroups(r *wire.Reader) {
	before := OwnLog(model.ParkingID)
	for range r.Count(3) {
		number := r.Uvarint()
		if number == localGroup {
			t.decodeLocal(r)
			continue
		}
		g, last := raftGroup{number, model.QueueID(r.Uvarint())}, model.QueueID(0)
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

// CheckGroups panics unless the group of each queue exists, and has been assigned that queue.
func (t *Topology) CheckGroups() {
	for h := range btree.All(t.homes) {
		if h.group == localGroup {
			invariant.Check(t.Owner(h.id) != 0, "machine 6: the local queue %d has no owner", h.id)
			continue
		}
		i, ok := t.findGroup(h.group)
		invariant.Check(ok && h.id <= t.raftGroups[i].last && !t.Deleted(h.id), "machine 6: queue %d is in group %d", h.id, h.group)
	}
}

// HasGroups reports whether any Raft group was assigned, or any queue is local.
func (t *Topology) HasGroups() bool { return len(t.raftGroups) > 0 || btree.Len(t.homes) > 0 }

// WithoutGroups returns a copy of t for a single process, which has neither Raft groups nor Reroutes.
func (t *Topology) WithoutGroups() *Topology {
	next := t.Clone()
	next.raftGroups = nil
	next.Reroutes = 0
	btree.Clear(next.homes)
	return next
}
