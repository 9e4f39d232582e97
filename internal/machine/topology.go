package machine

import (
	"crypto/sha256"
	"fmt"
	"math"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// QueueID is one incarnation of a queue, see route.QueueID.
type QueueID = route.QueueID

// ParkingID is the id of ParkingQueue in every topology.
const ParkingID QueueID = 1

// QueueDef is a queue as it was declared, with its defaults applied.
type QueueDef struct {
	ID QueueID
	Settings
}

// TopologyLimits bound what can be declared. 0 is the default, which is also the highest value.
type TopologyLimits struct {
	Queues    int // default MaxQueues; ParkingQueue does not count
	Exchanges int // default MaxExchanges; the default exchange does not count
	Bindings  int // default MaxBindings
	Schedules int // default MaxSchedules
}

func (l TopologyLimits) withDefaults() TopologyLimits {
	return TopologyLimits{
		Queues:    limitOr(l.Queues, MaxQueues),
		Exchanges: limitOr(l.Exchanges, route.MaxExchanges),
		Bindings:  limitOr(l.Bindings, route.MaxBindings),
		Schedules: limitOr(l.Schedules, MaxSchedules),
	}
}

func limitOr(n, most int) int {
	if n <= 0 || n > most {
		return most
	}
	return n
}

// Topology is what a broker has declared: exchanges, bindings, queues and schedules. It is an immutable value. declare and remove return
// a new one, which shares with the old what did not change. So any number of goroutines may read and route while one makes the next; two
// must not call declare or remove on the same value at a time. One change costs time in the logarithm of what exists, and in the number
// of targets of the key or exchange that it changes.
//
// Invariants, tested by check, beside those of route.Table:
//  1. The table knows exactly the queues and the wholes.
//  2. Every id is below nextID and belongs to one queue or schedule.
//  3. What is in updated belongs to a queue.
//  4. What is in owners is exclusive.
type Topology struct {
	*route.Table  // exchanges, bindings, and the names of the queues
	limits        TopologyLimits
	nextID        QueueID
	queueNames    *btree.Tree[named[*QueueDef]]
	queueIDs      *btree.Tree[numbered]
	transients    *btree.Tree[numbered] // those of queueIDs that are transient
	updated       *btree.Tree[updated]  // the queues that were changed since they were declared
	scheduleNames *btree.Tree[named[*ScheduleDef]]
	owners        *btree.Tree[owned] // the sessions of exclusive queues
	homes         *btree.Tree[home]  // of the queues that are in Raft groups
	raftGroups    []raftGroup        // by ascending number
	wholes        map[QueueID]*Whole // by their first partition; replaced, never changed
	versions      []Version          // by key; replaced, never changed
	Reroutes      uint64             // see reroutes.go
	ended         []QueueID          // see EndedTransients; no part of the state
}

// named is an item of a tree that is ordered by name. It is passed by value, so that a look-up allocates nothing.
type named[V any] struct {
	name  string
	value V
}

// numbered is an item of a tree of queues that is ordered by id.
type numbered struct {
	id  QueueID
	def *QueueDef
}

// NewTopology returns a topology with the default exchange and ParkingQueue.
func NewTopology(limits TopologyLimits) *Topology {
	t := emptyTopology(limits)
	// A message in ParkingQueue has failed already: no failure there may kill it.
	t.addOwn(&QueueDef{ParkingID, Settings{Name: ParkingQueue, MaxRetries: NoLimit}.WithDefaults()})
	t.nextID = ParkingID + 1
	return t
}

func emptyTopology(limits TopologyLimits) *Topology {
	return &Topology{
		Table:         route.NewTable(),
		limits:        limits.withDefaults(),
		queueNames:    newQueueNames(),
		queueIDs:      newQueueIDs(),
		transients:    newQueueIDs(),
		updated:       newUpdated(),
		scheduleNames: newScheduleNames(),
		owners:        newOwners(),
		homes:         newHomes(),
	}
}

// addOwn adds a queue that is not declared by a caller. t must not be shared yet.
func (t *Topology) addOwn(q *QueueDef) {
	e := t.edit()
	e.copied = true
	e.addDef(q)
}

func (t *Topology) clone() *Topology {
	next := *t
	next.ended = nil
	next.queueNames = btree.Clone(t.queueNames)
	next.queueIDs = btree.Clone(t.queueIDs)
	next.transients = btree.Clone(t.transients)
	next.updated = btree.Clone(t.updated)
	next.owners = btree.Clone(t.owners)
	next.homes = btree.Clone(t.homes)
	return &next
}

// declare makes all of ds exist, or changes nothing. It creates what is missing, and what exists must be the same. ds may be in any
// order. It returns t itself if everything existed, and else the queues that it created, in the order of ds.
//
// The first refusal decides the error: an *InvalidError, a *PreconditionError with every field that differs, ErrNoExchange or ErrNotFound
// for an end of a binding that does not exist, ErrTooMany over a limit.
func (t *Topology) declare(ds []Declaration) (next *Topology, created []QueueDef, err error) {
	return t.declareCounted(ds, func() {})
}

// declareCounted is declare, and calls each for every unit of its work.
func (t *Topology) declareCounted(ds []Declaration, each func()) (next *Topology, created []QueueDef, err error) {
	if err := checkEach(ds, each, ValidateDeclarations); err != nil {
		return t, nil, err
	}
	change := t.edit()
	for _, d := range ds {
		spend(d, each)
		switch d := d.(type) {
		case route.Exchange:
			err = change.routes.AddExchange(d, change.limits.Exchanges)
		case Settings:
			err = change.addQueue(d.WithDefaults())
		case Schedule:
			err = change.addSchedule(d.WithDefaults())
		}
		if err != nil {
			return t, nil, err
		}
	}
	for _, d := range ds {
		if b, ok := d.(route.Binding); ok {
			spend(d, each)
			if err := change.routes.AddBinding(b, change.limits.Bindings); err != nil {
				return t, nil, err
			}
		}
	}
	return change.done(), change.created, nil
}

// Admit returns ds as a command should hold them, without repetitions. A broker asks before it proposes them, so that its log never gets
// much more than can be declared. Errors: a *PreconditionError if two of ds have one name and differ; ErrTooMany if what is new in ds goes
// beyond limits or route.MaxBindingBytes, together with what is in t. Other faults of ds are found when they are declared.
//
// The machine still applies the limits, since t may be out of date and other declarations may be on their way. It does not apply
// MaxBindingBytes, because the logs of earlier versions may hold more.
func (t *Topology) Admit(limits TopologyLimits, ds []Declaration) ([]Declaration, error) {
	return t.admit(limits.withDefaults(), route.MaxBindingBytes, ds)
}

// Distinct is Admit without limits, for a command that may make room itself.
func (t *Topology) Distinct(ds []Declaration) ([]Declaration, error) {
	return t.admit(TopologyLimits{math.MaxInt, math.MaxInt, math.MaxInt, math.MaxInt}, math.MaxInt64, ds)
}

func (t *Topology) admit(limits TopologyLimits, mostBytes int64, ds []Declaration) ([]Declaration, error) {
	haveExchanges, _, _ := t.Size()
	exchanges := tally{haveExchanges, limits.Exchanges, "exchanges"}
	queues := tally{btree.Len(t.queueNames) - 1, limits.Queues, "queues"}
	schedules := tally{btree.Len(t.scheduleNames), limits.Schedules, "schedules"}
	once, byTitle := make([]Declaration, 0, len(ds)), make(map[string]Declaration)
	for _, d := range ds {
		var title string
		var known bool
		var n *tally
		count := 1
		switch d := d.(type) {
		case route.Exchange:
			title, known, n = d.Title(), t.HasExchange(d.Name), &exchanges
		case Settings:
			_, known = t.Named(d.Name)
			title = fmt.Sprintf("queue %q", d.Name)
			n = &queues
			count = max(d.Shards, 1)
		case Schedule:
			_, known = t.Schedule(d.Name)
			title = fmt.Sprintf("schedule %q", d.Name)
			n = &schedules
		default:
			continue // a binding: its exchange may come behind it
		}
		if first, again := byTitle[title]; again {
			if err := declaredTwice(first, d); err != nil {
				return nil, err
			}
			continue
		}
		byTitle[title] = d
		once = append(once, d)
		for ; !known && count > 0; count-- {
			if err := n.add(title); err != nil {
				return nil, err
			}
		}
	}
	return t.admitBindings(limits.Bindings, mostBytes, ds, byTitle, once)
}

// admitBindings appends the bindings of ds to once. byTitle has the exchanges of ds.
func (t *Topology) admitBindings(
	most int, mostBytes int64, ds []Declaration, byTitle map[string]Declaration, once []Declaration,
) ([]Declaration, error) {
	_, have, bytes := t.Size()
	bindings, seen := tally{have, most, "bindings"}, make(map[[sha256.Size]byte]bool)
	var encoded []byte
	for _, d := range ds {
		b, ok := d.(route.Binding)
		if !ok {
			continue
		}
		kind, known := t.Kind(b.Exchange)
		if !known {
			ex, _ := byTitle[route.Exchange{Name: b.Exchange}.Title()].(route.Exchange)
			kind = ex.Kind
		}
		encoded = b.Identity(encoded[:0], kind)
		key := sha256.Sum256(encoded)
		if seen[key] {
			continue
		}
		seen[key] = true
		once = append(once, d)
		if t.HasBinding(b) {
			continue
		}
		if err := bindings.add(b.Title()); err != nil {
			return nil, err
		}
		bytes += int64(len(encoded) + len(b.Note))
		if bytes > mostBytes {
			return nil, route.TooMany(b.Title(), route.MaxBindingBytes, "bytes for all bindings")
		}
	}
	return once, nil
}

// AdmitRemoval is Admit for what is to be removed: ErrTooMany if the bindings in ds have more bytes than there can be.
func (t *Topology) AdmitRemoval(ds []Declaration) error {
	_, _, have := t.Size()
	most, bytes := max(have, route.MaxBindingBytes), int64(0)
	var encoded []byte
	for _, d := range ds {
		if b, ok := d.(route.Binding); ok {
			encoded = b.AppendTo(encoded[:0])
			bytes += int64(len(encoded))
			if bytes > most {
				return route.TooMany(b.Title(), int(most), "bytes for the bindings of one call")
			}
		}
	}
	return nil
}

// tally counts the declarations of one kind that there would be.
type tally struct {
	n, most int
	things  string
}

func (c *tally) add(title string) error {
	if c.n >= c.most {
		return route.TooMany(title, c.most, c.things)
	}
	c.n++
	return nil
}

// remove makes sure that none of ds exists. Removing what does not exist is no error, and if that is all of ds, the result is t itself.
// With an exchange go its bindings in both directions, with a queue those to it. Exchanges, queues and schedules are found by name,
// bindings by all their fields. It returns the queues that it removed, in the order of ds.
func (t *Topology) remove(ds []Declaration) (next *Topology, removed []QueueDef, err error) {
	return t.removeCounted(ds, func() {})
}

// removeCounted is remove, and calls each for every unit of its work.
func (t *Topology) removeCounted(ds []Declaration, each func()) (next *Topology, removed []QueueDef, err error) {
	if err := checkEach(ds, each, ValidateRemovals); err != nil {
		return t, nil, err
	}
	change := t.edit()
	change.routes.Each = each
	for _, d := range ds {
		spend(d, each)
		switch d := d.(type) {
		case route.Exchange:
			change.routes.RemoveExchange(d.Name)
		case Settings:
			change.removeQueue(d.Name)
		case route.Binding:
			change.routes.RemoveBinding(d)
		case Schedule:
			change.removeSchedule(d.Name)
		}
	}
	return change.done(), change.removed, nil
}

// editor makes a topology out of another. It copies at the first real change, so without one the result is the original.
type editor struct {
	*Topology
	copied  bool
	routes  route.Editor // of its Table
	created []QueueDef
	removed []QueueDef

	ownSchedules bool // its tree of schedules is not shared
	ownWholes    bool // likewise
}

func (t *Topology) edit() editor { return editor{Topology: t, routes: t.Table.Edit()} }

func (e *editor) write() *Topology {
	if !e.copied {
		e.Topology = e.clone()
		e.copied = true
	}
	return e.Topology
}

// done returns the topology with all changes.
func (e *editor) done() *Topology {
	if e.routes.Table != e.Table {
		e.write().Table = e.routes.Table
	}
	return e.Topology
}

func (e *editor) addQueue(d Settings) error {
	if have, ok := e.Named(d.Name); ok {
		return d.compare(have.Settings)
	}
	if d.Shards != 0 {
		return e.addPartitions(d)
	}
	return e.createQueue(d)
}

func (e *editor) createQueue(d Settings) error {
	if btree.Len(e.queueNames)-1 >= e.limits.Queues {
		return route.TooMany(fmt.Sprintf("queue %q", d.Name), e.limits.Queues, "queues")
	}
	if d.SingleActiveConsumer && e.nextID > lastEpochs {
		return errtext.Errorf("queue %q: no queue id is left for a queue with SingleActiveConsumer: %w", d.Name, engine.ErrTooMany)
	}
	t := e.write()
	q := &QueueDef{t.nextID, d}
	t.nextID++
	e.addDef(q)
	e.created = append(e.created, *q)
	return nil
}

func (e *editor) addDef(q *QueueDef) {
	e.routes.AddQueue(q.Name, q.ID)
	e.write().put(q)
	e.done()
}

func (e *editor) removeQueue(name string) {
	if w := e.Whole(name); w != nil {
		e.removeWhole(w)
		return
	}
	q, ok := btree.Find(e.queueNames, named[*QueueDef]{name: name})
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

func (t *Topology) put(q *QueueDef) {
	btree.ReplaceOrInsert(t.queueNames, named[*QueueDef]{q.Name, q})
	btree.ReplaceOrInsert(t.queueIDs, numbered{q.ID, q})
	if q.Transient {
		btree.ReplaceOrInsert(t.transients, numbered{q.ID, q})
	}
}

// Queue returns the queue of that name, and whether it exists.
func (t *Topology) Queue(name string) (QueueDef, bool) {
	q, ok := btree.Find(t.queueNames, named[*QueueDef]{name: name})
	if !ok {
		return QueueDef{}, false
	}
	return *q.value, true
}

// QueueByID returns the queue with that id. False: it was deleted, even if there is another of its name.
func (t *Topology) QueueByID(id QueueID) (QueueDef, bool) {
	q, ok := btree.Find(t.queueIDs, numbered{id: id})
	if !ok {
		return QueueDef{}, false
	}
	return *q.def, true
}

// Queues yields all queues, with ParkingQueue, in the order of their names.
func (t *Topology) Queues(yield func(QueueDef) bool) {
	btree.Ascend(t.queueNames, func(q named[*QueueDef]) bool { return yield(*q.value) })
}

// QueueCount returns how many queues Queues yields.
func (t *Topology) QueueCount() int { return btree.Len(t.queueNames) }

// TransientsAfter returns the transient queues with an id above after, by ascending id, and the number of all transient queues.
func (t *Topology) TransientsAfter(after QueueID) (newer []QueueDef, all int) {
	btree.AscendGreaterOrEqual(t.transients, numbered{id: after + 1}, func(n numbered) bool {
		newer = append(newer, *n.def)
		return true
	})
	return newer, btree.Len(t.transients)
}

// EndedTransients returns the transient queues that the last change has removed. One command may make several changes.
func (t *Topology) EndedTransients() []QueueID { return t.ended }

// The encoding of a topology, for checkpoints:
//
//	version 1 | next id
//	count | count times: an exchange                    by name
//	count | count times: id, a queue, its revision and owner    by name, see appendRevision and appendOwner
//	count | count times: a binding                      as bindings yields them
//	count | count times: id, a schedule                 by name
//
// with the fields as queuesettings.go encodes them. Everything is in the one order it can have,
// so equal topologies have equal encodings, whatever their history.
//
// The version is 2 if a field that came with engine.FeatureAMQP is set, so that earlier releases report newer data, and not corruption.
const (
	topologyVersion     = 1
	topologyVersionAMQP = 2
)

// AppendTo appends the topology for a checkpoint.
func (t *Topology) AppendTo(dst []byte) []byte {
	dst = append(dst, topologyVersion+byte(bit(t.needsAMQP())))
	dst = wire.AppendUvarint(dst, uint64(t.nextID))
	dst = t.AppendExchanges(dst)
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.queueNames)))
	for q := range t.Queues {
		dst = wire.AppendUvarint(dst, uint64(q.ID))
		dst = t.appendOwner(t.appendRevision(q.Settings.appendTo(dst), q.ID), q)
	}
	return t.appendSchedules(t.AppendBindings(dst))
}

// DecodeTopology is the inverse of AppendTo, for a reader of the declarations. The result has default limits, and neither Raft groups nor
// the versions of Reconcile, which a checkpoint stores separately.
func DecodeTopology(b []byte) (*Topology, error) {
	r := wire.NewReader(b)
	t, err := decodeTopology(&r, TopologyLimits{})
	if err != nil {
		return nil, err
	}
	return t, r.Done()
}

// decodeTopology reads what AppendTo wrote. What could not have been declared, or is not in the one order, is wire.ErrMalformed. limits
// hold for later declarations: what was declared under higher limits is kept, as a broker must open what it stored.
func decodeTopology(r *wire.Reader, limits TopologyLimits) (*Topology, error) {
	t, err := decodeTopologyBody(r)
	if err != nil {
		r.Fail()
		return nil, errtext.Errorf("topology: %w", err)
	}
	t.limits = limits.withDefaults()
	return t, nil
}

func decodeTopologyBody(r *wire.Reader) (*Topology, error) {
	version := r.Byte()
	if r.Err() != nil {
		return nil, wire.ErrMalformed
	} else if version != topologyVersion && version != topologyVersionAMQP {
		return nil, errtext.Errorf("%w: version %d, this binary reads up to %d", engine.ErrForeignDir, version, topologyVersionAMQP)
	}
	e := NewTopology(TopologyLimits{}).edit()
	e.copied = true
	e.nextID = QueueID(r.Uvarint())
	if err := e.routes.DecodeExchanges(r); err != nil {
		return nil, err
	}
	if err := e.decodeQueues(r); err != nil {
		return nil, err
	}
	if err := e.routes.DecodeBindings(r); err != nil {
		return nil, err
	}
	if r.Err() != nil || e.decodeSchedules(r) != nil || e.done().needsAMQP() != (version == topologyVersionAMQP) {
		return nil, wire.ErrMalformed
	}
	return e.done(), nil
}

func (e *editor) decodeQueues(r *wire.Reader) error {
	last, parked := "", false
	for range r.Count(12) {
		q := &QueueDef{ID: QueueID(r.Uvarint()), Settings: decodeQueue(r)}
		if r.Err() != nil || q.Name <= last || q.ID == 0 || q.ID >= e.nextID || !q.Settings.Equal(q.WithDefaults()) {
			return wire.ErrMalformed
		}
		last = q.Name
		changed := e.decodeRevision(r, q)
		e.decodeOwner(r, q)
		if q.Name == ParkingQueue {
			if have, _ := e.Queue(ParkingQueue); q.ID != have.ID || !q.Settings.Equal(have.Settings) || changed {
				return wire.ErrMalformed
			}
			parked = true
			continue
		}
		if _, taken := e.QueueByID(q.ID); taken || q.ID >= wholeBit || q.validateStored() != nil {
			return wire.ErrMalformed
		}
		if btree.Len(e.queueNames) > MaxQueues {
			return errtext.Errorf("%w: %w", wire.ErrMalformed, engine.ErrTooMany)
		}
		e.addDef(q)
	}
	if !parked || r.Err() != nil {
		return wire.ErrMalformed
	}
	return e.findWholes()
}

// Passing reports whether nothing of ds outlives the process: transient queues, and bindings to them. With a single active consumer the id
// of a new queue does, since it is in its epochs, which must rise.
func (t *Topology) Passing(ds []Declaration) bool {
	coming := make(map[string]bool)
	for _, d := range ds {
		if q, ok := d.(Settings); ok && q.Transient && !q.SingleActiveConsumer {
			coming[q.Name] = true
		}
	}
	transient := func(name string) bool {
		def, ok := t.Named(name)
		return ok && def.Transient || !ok && coming[name]
	}
	return len(ds) > 0 && !slices.ContainsFunc(ds, func(d Declaration) bool {
		switch d := d.(type) {
		case Settings:
			return !transient(d.Name)
		case route.Binding:
			return d.Queue == "" || !transient(d.Queue)
		}
		return true
	})
}

// durable returns t without its transient queues and exchanges, and t itself if it has none.
func (t *Topology) durable() *Topology {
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

// within returns t with other limits for the next declare.
func (t *Topology) within(limits TopologyLimits) *Topology {
	next := *t
	next.limits = limits.withDefaults()
	return &next
}

// topologyOf returns the topology for a machine with RoleQueue: one queue.
func topologyOf(def QueueDef) *Topology {
	t := emptyTopology(TopologyLimits{})
	t.addOwn(&def)
	t.nextID = def.ID + 1
	return t
}

func (m *Machine) declare(d *Draft, out []Effect) (engine.Answer, []Effect) {
	out = m.sweep(out)
	m.complete(d)
	session, ds, had, next, created, err := d.session, d.ds, d.had, d.next, d.queues, d.err
	if err == nil {
		err = m.mayOwn(session, created)
	}
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	next.own(session, created)
	next.assign(created, d.grouping)
	answer := m.reroute(had, next, d.rerouting(), false)
	next, out = m.renewed(ds, had, next, out)
	if next == had {
		return answer, out
	}
	out = m.adopt(next, out)
	for _, def := range created {
		if m.holds(def) {
			m.create(newQueue(def))
		}
	}
	return answer, append(out, Effect{Kind: EffectTopology})
}

// adopt makes next the topology, and brings the state of the schedules in line with it.
func (m *Machine) adopt(next *Topology, out []Effect) []Effect {
	changed := next.scheduleNames != m.Topology.scheduleNames
	m.Topology = next
	if changed {
		out = m.schedules.follow(next, m.Now, out)
	}
	return out
}

func (m *Machine) remove(d *Draft, out []Effect) (engine.Answer, []Effect) {
	if d == nil { // the program stopped at this command, so it has removed nothing, and it must not keep the directory from opening
		return engine.Answer{Code: AnswerError, Data: appendError(nil, engine.Invalid("Declaration", "has invalid settings"))}, out
	}
	out = m.sweep(out)
	m.complete(d)
	ds, next, removed, err := d.ds, d.next, d.queues, d.err
	if err == nil && d.only != 0 {
		err = m.removable(d.only, ds, d.sealed)
	}
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	answer := m.reroute(m.Topology, next, ds, true)
	if next == m.Topology {
		return answer, out
	}
	out = m.dropAll(removed, m.adopt(next, out))
	return answer, append(out, Effect{Kind: EffectTopology})
}

// dropAll drops the queues that were removed from the topology, as far as they are here.
func (m *Machine) dropAll(removed []QueueDef, out []Effect) []Effect {
	for _, def := range removed {
		q := m.Queues[def.ID]
		if q == nil {
			continue // it is in a log of its own
		}
		out = m.drop(q, out)
		if q.timer != 0 {
			btree.Delete(m.timers, timer{q.timer, def.ID})
		}
		m.weighNoMore(q)
		q.Collect(&m.Deleted)
		delete(m.Queues, def.ID)
		m.last = nil
		q.dropped = true
	}
	if len(m.Order) > len(m.Queues) {
		m.Order = slices.DeleteFunc(m.Order, func(q *Queue) bool { return q.dropped })
		m.loseDeleted()
	}
	return out
}

// removable returns why ds may not be removed under the conditions of only; nil if it may. sealed says that the queues in other logs
// are known to meet the conditions.
func (m *Machine) removable(only RemoveOnly, ds []Declaration, sealed bool) error {
	for _, d := range ds {
		switch d := d.(type) {
		case Settings:
			for _, def := range m.Topology.QueuesOf(d.Name) {
				if def.Transient && !sealed { // only in the logs of earlier releases, or if the queue was declared just now
					return engine.Invalid("DeleteOnly", "is set, but queue %q is transient", def.Name)
				}
				if err := m.queueRemovable(only, &def); err != nil {
					return err
				}
			}
		case route.Exchange:
			if n := m.Topology.BindingsOf(d.Name); only&OnlyUnused != 0 && n > 0 {
				return errtext.Errorf("exchange %q has %d bindings: %w", d.Name, n, engine.ErrInUse)
			}
		}
	}
	return nil
}

func (m *Machine) queueRemovable(only RemoveOnly, def *QueueDef) error {
	switch q := m.Queues[def.ID]; {
	case q == nil:
	case only&OnlyUnused != 0 && q.consumers() > 0:
		return errtext.Errorf("queue %q has %d consumers: %w", def.Name, q.consumers(), engine.ErrInUse)
	case only&OnlyEmpty != 0 && q.Size() > 0:
		return errtext.Errorf("queue %q holds %d messages: %w", def.Name, q.Size(), engine.ErrNotEmpty)
	}
	return nil
}
