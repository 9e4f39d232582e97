package machine

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/wire"
)

// In a cluster several queues share a log, that of their Raft group. The metadata group gives each new queue its group. A group has the
// number that the log of its first queue would have had, and it stays when its queues are deleted.
//
// The machine of a group starts empty. Each broker compares it with the metadata group and proposes what is missing, as a CmdPlace. Ids
// rise, and a group takes queues in that order. So a command that comes twice, or from a broker that lags, brings no deleted queue back.

// MaxGroups is the highest Grouping.Most.
const MaxGroups = 1024

// raftGroup is a Raft group as the topology records it.
type raftGroup struct {
	number uint64
	last   QueueID // the newest queue that it was given, which may be deleted
}

// home is the group of a queue.
type home struct {
	id    QueueID
	group uint64
}

// OwnLog returns the number of the log for a queue that is in no group.
func OwnLog(id QueueID) uint64 { return uint64(id) + 1 }

// Group returns the number of the group of a queue; 0: it is in none.
func (t *Topology) Group(id QueueID) uint64 {
	h, _ := btree.Find(t.homes, home{id: id})
	return h.group
}

// Deleted reports whether a queue with that id does not exist, and never will.
func (t *Topology) Deleted(id QueueID) bool {
	return id < t.nextID && !btree.Has(t.queueIDs, numbered{id: id})
}

func (t *Topology) findGroup(number uint64) (int, bool) {
	return slices.BinarySearchFunc(t.raftGroups, number, func(g raftGroup, n uint64) int { return cmp.Compare(g.number, n) })
}

// Grouping is what the proposer of a declaration says about groups. With the zero value each new queue gets a log of its own.
type Grouping struct {
	Most  int // groups that there may be
	Loads []Load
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
	if g.Most == 0 {
		return dst
	}
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(g.Most)), uint64(len(g.Loads)))
	for _, l := range g.Loads {
		dst = wire.AppendUvarint(wire.AppendUvarint(dst, l.Group), uint64(l.Commands))
	}
	if g.Replicas != 0 {
		dst = wire.AppendUvarint(dst, uint64(g.Replicas))
	}
	return dst
}

func decodeGrouping(r *wire.Reader) (g Grouping) {
	g.Most = int(min(r.Uvarint(), MaxGroups))
	for range r.Count(2) {
		g.Loads = append(g.Loads, Load{r.Uvarint(), decodeUint32(r)})
	}
	if r.Len() > 0 {
		g.Replicas = int(min(r.Uvarint(), MostNodes))
	}
	return g
}

// assign gives each new queue a group: that of its AtomicSet, else an empty one, else a new one, else the one with the least to do. A queue
// counts as one command a second there. A partition chooses among the groups with the fewest others of its whole. If there are new
// queues, t must not be shared yet.
//
// A group has as many replicas as the most demanding of its queues. So queues share groups only with others of the same Replicas where they
// can, and each value of Replicas may have a quarter of g.Most groups even if that makes more than g.Most.
func (t *Topology) assign(created []QueueDef, g Grouping) {
	if g.Most == 0 || len(created) == 0 {
		return
	}
	t.raftGroups = slices.Clone(t.raftGroups)
	work, sets := make([]uint64, len(t.raftGroups)), map[string]int{}
	replicas := make([]int, len(work))
	wanted := func(def *QueueDef) int { return int(bit(g.Replicas != 0)) * cmp.Or(def.Replicas, g.Replicas) }
	count := func(def *QueueDef, i int) {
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
		if def.Shards == 0 || t.wholes[def.ID] != nil {
			siblings = map[int]int{}
		}
		i, known := sets[def.AtomicSet]
		if !known {
			want, alike := wanted(&def), 0
			for _, n := range replicas {
				alike += int(bit(n == want))
			}
			if (len(work) < g.Most || alike < (g.Most+3)/4 && len(work) < MaxGroups) && !slices.Contains(work, 0) {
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
	Group  uint64
	Queues []QueueID // ascending
	last   QueueID
	of     *Topology
}

// Plans returns one for each group, by ascending number.
func (t *Topology) Plans() []Plan {
	plans := make([]Plan, len(t.raftGroups))
	for i, g := range t.raftGroups {
		plans[i] = Plan{Group: g.number, last: g.last, of: t}
	}
	for h := range btree.All(t.homes) {
		i, _ := t.findGroup(h.group)
		plans[i].Queues = append(plans[i].Queues, h.id)
	}
	return plans
}

// Outline is a Plan without the settings of its queues. It is enough to tell whether a group has followed the plan.
type Outline struct {
	Queues     []QueueID
	Last, Next QueueID // the newest queue that the group was given; the id of the topology's next queue
}

// Outline returns the outline of p.
func (p Plan) Outline() Outline { return Outline{p.Queues, p.last, p.of.nextID} }

// Same reports whether a group that has followed one of two outlines has followed the other.
func (o Outline) Same(other Outline) bool {
	return o.Last == other.Last && slices.Equal(o.Queues, other.Queues)
}

// Follows reports whether Toward would return nil for the plan behind o.
func (m *Machine) Follows(o Outline) bool {
	return m.placed >= o.Last && !slices.ContainsFunc(m.Order, func(q *Queue) bool {
		_, stays := slices.BinarySearch(o.Queues, q.Def.ID)
		return !stays && q.Def.ID < o.Next
	})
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
			n.ShardsOf = append(n.ShardsOf, uint64(t.Whole(q.def.WholeName()).First))
		}
	}
	slices.SortFunc(needs, func(a, b engine.Need) int { return cmp.Compare(a.Group, b.Group) })
	needs[0].Replicas = most
	return needs
}

// NewGroupMachine returns a machine with RoleGroup and no queues.
func NewGroupMachine() *Machine { return NewMachine(RoleGroup, emptyTopology(TopologyLimits{})) }

// Place is a step that brings a group closer to a Plan.
type Place struct {
	drop, add []QueueID
	upTo      QueueID // no queue up to this one is added later
	of        *Topology
}

// placeStep is how many queues a Place adds at most, and how many it drops.
const placeStep = 256

// Toward returns the next step to p. It is nil if the group has followed p, or a later plan.
func (m *Machine) Toward(p Plan) *Place {
	c := Place{upTo: p.last, of: p.of}
	for _, q := range m.Order {
		if len(c.drop) < placeStep && p.of.Deleted(q.Def.ID) {
			c.drop = append(c.drop, q.Def.ID)
		}
	}
	if len(c.drop) == 0 && m.placed >= p.last {
		return nil
	}
	from, _ := slices.BinarySearch(p.Queues, m.placed+1)
	c.add = p.Queues[from:]
	if len(c.add) > placeStep {
		c.upTo = c.add[placeStep-1]
		c.add = c.add[:placeStep]
	}
	return &c
}

// AppendTo appends the command: the ids to drop, as AppendTargets writes them; upTo; count, then the queues to add, see appendPlaced.
func (c *Place) AppendTo(dst []byte, at Instant) []byte {
	dst = AppendTargets(AppendHeader(dst, CmdPlace, at), c.drop)
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.upTo)), uint64(len(c.add)))
	for _, id := range c.add {
		def, _ := c.of.QueueByID(id)
		dst = appendPlaced(dst, def, c.of.Revision(id))
	}
	return dst
}

// appendPlaced appends a queue that is not in the log of the declarations: id, settings, revision.
func appendPlaced(dst []byte, def QueueDef, revision uint64) []byte {
	return wire.AppendUvarint(def.Settings.appendTo(wire.AppendUvarint(dst, uint64(def.ID))), revision)
}

// decodePlaced returns the empty queue. Its id must be above after.
func decodePlaced(r *wire.Reader, after QueueID) *Queue {
	q := newQueue(QueueDef{ID: QueueID(r.Uvarint()), Settings: decodeQueue(r)})
	q.Revision = r.Uvarint()
	if r.Err() != nil || q.Def.ID <= after || !q.Def.Equal(q.Def.WithDefaults()) || q.Def.validateSettings() != nil {
		r.Fail()
	}
	return q
}

// decodeAllPlaced reads an id, a count, and so many queues in the order of their ids, none of which is above the first number.
func decodeAllPlaced(r *wire.Reader) (upTo QueueID, all []*Queue) {
	upTo, last := QueueID(r.Uvarint()), QueueID(0)
	for n := r.Count(12); n > 0 && r.Err() == nil; n-- {
		q := decodePlaced(r, last)
		all = append(all, q)
		last = q.Def.ID
	}
	if last > upTo {
		r.Fail()
	}
	return upTo, all
}

func (m *Machine) place(r *wire.Reader, out []Effect) []Effect {
	var drop []QueueDef
	for range r.Count(1) {
		drop = append(drop, QueueDef{ID: QueueID(r.Uvarint())})
	}
	upTo, add := decodeAllPlaced(r)
	if m.Role != RoleGroup {
		r.Fail()
	}
	mustDecode(CmdPlace, r.Done())
	out = m.dropAll(drop, out)
	for _, q := range add {
		if q.Def.ID > m.placed {
			m.create(q)
		}
	}
	m.placed = max(m.placed, upTo)
	return append(out, Effect{Kind: EffectPlaced})
}

// appendGroups encodes the groups for a snapshot of the metadata group: count, then number, last and the queues of each.
func (t *Topology) appendGroups(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(t.raftGroups)))
	for _, p := range t.Plans() {
		dst = AppendTargets(wire.AppendUvarint(wire.AppendUvarint(dst, p.Group), uint64(p.last)), p.Queues)
	}
	return dst
}

func (t *Topology) decodeGroups(r *wire.Reader) {
	before := OwnLog(ParkingID)
	for range r.Count(3) {
		g, last := raftGroup{r.Uvarint(), QueueID(r.Uvarint())}, QueueID(0)
		if g.number <= before || g.last >= t.nextID || g.number > OwnLog(g.last) {
			r.Fail()
		}
		t.raftGroups = append(t.raftGroups, g)
		before = g.number
		for range r.Count(1) {
			id := QueueID(r.Uvarint())
			if _, twice := btree.ReplaceOrInsert(t.homes, home{id, g.number}); twice || id <= last || id > g.last || t.Deleted(id) {
				r.Fail()
			}
			last = id
		}
	}
}

func (t *Topology) checkGroups() {
	for h := range btree.All(t.homes) {
		i, ok := t.findGroup(h.group)
		invariant.Check(ok && h.id <= t.raftGroups[i].last && !t.Deleted(h.id), "machine 6: queue %d is in group %d", h.id, h.group)
	}
}
