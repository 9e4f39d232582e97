package machine

import (
	"cmp"
	"io"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A snapshot of a machine:
//
//	version   1 byte: 1, without the sections in brackets; 3; or 7, which has members too. 8 is added while a queue evicts in steps,
//	          16 if there is something in the section for clusters, 32 while the machine is paced, 64 see Machine.extended, and
//	          128 for the sections in braces, see Machine.ruled
//	role      1 byte
//	now       varint
//	session   uvarint
//	{rules    see appendRules}
//	[clock    as in an open]
//	members   see members.appendTo; only in version 7
//	topology  length and bytes, see Topology.AppendTo; for RoleQueue see appendPlaced, for RoleGroup decodeAllPlaced
//	schedules see schedules.appendTo; not for these two roles
//	{versions see Topology.appendVersions}
//	cluster   see appendReroutes, appendGroups and receipts.appendTo; only if 16 is added to the version
//	queues    for each by ascending id:
//	          {retained see retained.appendTo}
//	          nextSeq, counters, turn, throttle, turns of publishers that wait, lifetime
//	          optional  count, then by seq: seq, ttl, start, group, first, [timed]
//	          groups    see groups.head; then by seat: turn, name
//	          ids       count, then by seq: key, seq, until, {generated}
//	          inbox     likewise
//	          status    with Settings.Status: see statuses.write
//	          {errors   count, then by number: number, text}
//	          jobs      see jobsView.write; only with jobsLayout
//	          ready     count of levels, then by level: level, count, then by seq a chain, see appendLink
//	          delayed   count, then by time: at, entry
//	          dying     count, then by seq: entry, at, reason, note
//	          consumers count, then by attachment: id, prefetch, priority, pull, lastTag, turn
//	          active    with Settings.SingleActiveConsumer: see appendSingleActive
//	          slots     length, count of unacked deliveries in the order of their deadlines, those in the
//	                    list first: slot, index of the consumer, tag, deadline, extended, entry
//	          free      slots, the top of the stack last
//	          {holds    see holds.appendTo}
//	          eviction  inSteps, levels, from; only if 8 is added to the version
//	          sections  see snapshotsections.go; from sectionsLayout on
//	pace      see appendPace; only if 32 is added to the version
//
// Timers, sums and lists by consumer follow from this. Equal states give equal bytes, and bytes that are not in the order in which a
// machine writes them do not decode.
const (
	snapshotVersion  = 1
	snapshotTimed    = snapshotVersion | 2 // for a state in which times of day matter
	snapshotShared   = snapshotTimed | 4   // for a log to which all nodes propose
	snapshotEvicts   = 8                   // added to any of them
	snapshotCluster  = 16                  // likewise
	snapshotPaced    = 32                  // likewise
	snapshotExtended = 64                  // likewise
	snapshotRuled    = 128                 // likewise
	snapshotAdded    = snapshotEvicts | snapshotCluster | snapshotPaced | snapshotExtended | snapshotRuled
)

// clustered reports whether the snapshot must have the section for clusters.
func (m *Machine) clustered() bool {
	return m.members.confirm || len(m.Topology.raftGroups) > 0 || !m.receipts.isEmpty()
}

// timed reports whether the snapshot must hold the clock, and which messages wait for a time of day. Without that, older releases can
// read the snapshot.
func (m *Machine) timed() bool {
	return m.Shared || m.Clock != Clock{} ||
		slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.timed > 0 }) ||
		slices.ContainsFunc(m.schedules.all, func(a *ScheduleState) bool { return a.Back })
}

// extended reports whether a queue has, or was declared with, settings that not all releases can read. The version says so, or these would
// take the snapshot for a damaged one.
func (m *Machine) extended() bool {
	for def := range m.Topology.Queues {
		if declared := m.Topology.Declared(def); def.extended() || declared.extended() {
			return true
		}
	}
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.Def.extended() })
}

// evictsInSteps reports whether the snapshot must say how each queue evicts.
func (m *Machine) evictsInSteps() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.eviction.inSteps })
}

func appendEntry(dst []byte, e *Entry) []byte {
	dst = wire.AppendUvarint(dst, e.Seq)
	dst = wire.AppendUvarint(dst, uint64(e.Ref))
	dst = wire.AppendVarint(dst, int64(e.Arrived))
	dst = wire.AppendUvarint(dst, uint64(e.Size))
	dst = wire.AppendUvarint(dst, uint64(e.Deliveries)<<2|bit(e.Part != 0)<<1|bit(e.hasOptional))
	if e.Part != 0 {
		dst = wire.AppendUvarint(dst, uint64(e.Part))
	}
	dst = wire.AppendUvarint(dst, uint64(e.Failures))
	return append(dst, e.Level)
}

func bit(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

func decodeEntry(r *wire.Reader, levels int) Entry {
	e := Entry{Seq: r.Uvarint(), Ref: engine.Ref(r.Uvarint()), Arrived: Instant(r.Varint()), Size: decodeUint32(r)}
	deliveries := r.Uvarint()
	if deliveries>>2 > math.MaxUint32 {
		r.Fail()
	}
	e.Deliveries, e.hasOptional = uint32(deliveries>>2), deliveries&1 != 0
	if deliveries&2 != 0 {
		part := r.Uvarint()
		if part == 0 || part > MaxParts {
			r.Fail()
		}
		e.Part = uint8(part)
	}
	e.Failures, e.Level = decodeUint32(r), r.Byte()
	if int(e.Level) >= levels {
		r.Fail()
		e.Level = 0
	}
	return e
}

func decodeUint32(r *wire.Reader) uint32 {
	v := r.Uvarint()
	if v > math.MaxUint32 {
		r.Fail()
		return 0
	}
	return uint32(v)
}

// View is the state of a machine at one moment. It can be written out while the machine goes on. It shares blocks and trees with the
// machine, which does not change them any more. So taking a view costs time by the number of queues, consumers, unacked messages and
// blocks of the ready sets, not by the number of messages that wait.
type View struct {
	timed     bool
	ruled     bool
	sectioned bool
	jobs      bool
	head      []byte
	queues    []queueView
	tail      []byte
}

// queueView is the section of a view for one queue, in the order in which it is written.
type queueView struct {
	head      []byte
	optionals *btree.BTreeG[optional]
	ids       [2]*btree.BTreeG[remembered] // of Dedup, of the inbox
	status    *statuses
	errors    *btree.BTreeG[lastError]
	jobs      jobsView
	groups    *btree.BTreeG[seat]
	order     []byte // of the message groups
	ready     readyView
	delayed   *btree.BTreeG[delayed]
	dying     *btree.BTreeG[dying]
	tail      []byte
	sections  []sectionView
	moved     relocation
}

// View returns the state as it is now.
func (m *Machine) View() *View {
	v := &View{timed: m.timed(), ruled: m.ruled(), sectioned: m.sectioned(), jobs: m.hasJobState()}
	v.queues = make([]queueView, 0, len(m.Order))
	v.head = []byte{snapshotVersion, byte(m.Role)}
	v.head = wire.AppendVarint(v.head, int64(m.Now))
	v.head = wire.AppendUvarint(v.head, uint64(m.session))
	if v.ruled {
		v.head = m.appendRules(v.head, v.sectioned, v.jobs)
	}
	if v.timed {
		v.head[0] = snapshotTimed
		v.head = m.Clock.appendTo(v.head)
	}
	if m.Shared {
		v.head[0] = snapshotShared
		v.head = m.members.appendTo(v.head)
	}
	v.head = m.appendDeclared(v.head)
	if v.ruled {
		v.head[0] |= snapshotRuled
		v.head = m.Topology.appendVersions(v.head)
	}
	if m.clustered() {
		v.head[0] |= snapshotCluster
		v.head = m.receipts.appendTo(m.Topology.appendGroups(m.appendReroutes(v.head)))
	}
	for _, q := range m.Order {
		v.queues = append(v.queues, q.view(v.ruled))
	}
	if m.pace.step > 0 {
		v.head[0] |= snapshotPaced
		v.tail = m.appendPace(nil)
	}
	if m.extended() {
		v.head[0] |= snapshotExtended
	}
	if m.evictsInSteps() {
		v.head[0] |= snapshotEvicts
		for i, q := range m.Order {
			v.queues[i].tail = q.eviction.appendTo(v.queues[i].tail)
		}
	}
	return v
}

// appendDeclared appends topology and schedules.
func (m *Machine) appendDeclared(dst []byte) []byte {
	if m.Role.Declares() {
		return m.schedules.appendTo(wire.AppendBytes(dst, m.Topology.AppendTo(nil)))
	}
	var queues []byte
	if m.Role == RoleGroup {
		queues = wire.AppendUvarint(wire.AppendUvarint(nil, uint64(m.placed)), uint64(len(m.Order)))
	}
	for _, q := range m.Order {
		queues = appendPlaced(queues, q.Def, q.Revision)
	}
	return wire.AppendBytes(dst, queues)
}

// decodeDeclared reads what appendDeclared wrote, and makes the queues, which are empty.
func (m *Machine) decodeDeclared(r *wire.Reader, timed bool) (err error) {
	tr := wire.NewReader(r.Bytes())
	var queues []*Queue
	switch m.Role {
	case RoleAll, RoleMetadata:
		if m.Topology, err = decodeTopology(&tr, TopologyLimits{}); err != nil {
			return errtext.Errorf("snapshot: topology: %w", err)
		}
		m.schedules = decodeScheduleStates(r, m.Topology, m.Offset, timed)
		m.populate()
		return nil
	case RoleQueue:
		queues = append(queues, decodePlaced(&tr, 0))
		m.Topology = topologyOf(queues[0].Def)
	case RoleGroup:
		m.placed, queues = decodeAllPlaced(&tr)
		m.Topology = emptyTopology(TopologyLimits{})
	}
	if tr.Done() != nil {
		return errtext.Errorf("snapshot: queue: %w", wire.ErrMalformed)
	}
	for _, q := range queues {
		m.add(q)
	}
	return nil
}

func (q *Queue) view(ruled bool) queueView {
	v := queueView{ready: q.ready.view(), status: q.status.view(), jobs: q.viewJobs(), sections: q.viewSections()}
	if ruled {
		v.head = q.retained.appendTo(v.head)
	}
	v.head = wire.AppendUvarint(v.head, q.NextSeq)
	for _, n := range q.Count.list() {
		v.head = wire.AppendUvarint(v.head, *n)
	}
	v.head = wire.AppendUvarint(v.head, q.roster.turn)
	v.head = q.throttle.appendTo(v.head, q.Def.Rate)
	v.head = q.appendLifetime(q.turns.appendTo(v.head))
	if q.optionals != nil {
		v.optionals = q.optionals.Clone()
	}
	v.ids = [...]*btree.BTreeG[remembered]{q.ids.view(), q.inbox.view()}
	if q.lastErrors != nil {
		v.errors = q.lastErrors.Clone()
	}
	v.order = q.groups.head(nil)
	if !q.groups.isEmpty() {
		v.groups = q.groups.seats.Clone()
	}
	if q.delayed != nil {
		v.delayed = q.delayed.Clone()
	}
	if q.dying != nil {
		v.dying = q.dying.Clone()
	}
	v.tail = wire.AppendUvarint(v.tail, uint64(len(q.roster.all)))
	for _, c := range q.roster.all {
		v.tail = wire.AppendUvarint(v.tail, uint64(c.id))
		v.tail = wire.AppendUvarint(v.tail, uint64(c.prefetch))
		v.tail = wire.AppendVarint(v.tail, int64(c.priority))
		v.tail = wire.AppendBool(v.tail, c.pull)
		v.tail = wire.AppendUvarint(v.tail, c.lastTag)
		v.tail = wire.AppendUvarint(v.tail, c.turn)
	}
	v.tail = q.appendSingleActive(v.tail)
	if v.tail = q.appendLoans(v.tail); ruled {
		v.tail = q.holds.appendTo(v.tail)
	}
	return v
}

// AppendTo appends the whole snapshot.
func (m *Machine) AppendTo(dst []byte) []byte { return m.View().AppendTo(dst) }

// AppendTo appends the whole snapshot.
func (v *View) AppendTo(dst []byte) []byte {
	_ = v.Write(func(piece []byte) error {
		dst = append(dst, piece...)
		return nil
	})
	return dst
}

// PieceBytes is about how many bytes View.Write gives to emit at a time.
const PieceBytes = 64 << 10

// Write gives the snapshot to emit in pieces, which are valid during the call only. It stops at the first error of emit and returns it.
func (v *View) Write(emit func(piece []byte) error) error {
	buf := append(make([]byte, 0, PieceBytes+1024), v.head...)
	var failed error
	room := func() bool { // after each element
		if len(buf) >= PieceBytes && failed == nil {
			failed = emit(buf)
			buf = buf[:0]
		}
		return failed == nil
	}
	for i := range v.queues {
		q := &v.queues[i]
		buf = append(buf, q.head...)
		buf = wire.AppendUvarint(buf, uint64(treeLen(q.optionals)))
		if q.optionals != nil {
			q.optionals.Ascend(func(x optional) bool {
				buf = wire.AppendUvarint(buf, x.seq)
				buf = wire.AppendVarint(buf, int64(x.ttl))
				buf = wire.AppendVarint(buf, int64(x.start))
				buf = wire.AppendUvarint(wire.AppendString(buf, x.group), x.first)
				if v.timed {
					buf = wire.AppendBool(buf, x.timed)
				}
				return room()
			})
		}
		buf = append(buf, q.order...)
		if q.groups != nil {
			q.groups.Ascend(func(s seat) bool {
				buf = wire.AppendString(wire.AppendUvarint(buf, s.turn), s.group.name)
				return room()
			})
		}
		for _, ids := range q.ids {
			buf = wire.AppendUvarint(buf, uint64(treeLen(ids)))
			if ids != nil {
				ids.Ascend(func(id remembered) bool {
					buf = id.appendTo(buf, v.ruled)
					return room()
				})
			}
		}
		if q.status != nil {
			q.status.write(&buf, room)
		}
		if v.ruled {
			buf = wire.AppendUvarint(buf, uint64(treeLen(q.errors)))
		}
		if q.errors != nil {
			q.errors.Ascend(func(x lastError) bool {
				buf = x.appendTo(buf)
				return room()
			})
		}
		if v.jobs {
			q.jobs.write(&buf, room)
		}
		buf = q.ready.write(buf, q.moved, func(b []byte) ([]byte, bool) {
			buf = b
			more := room()
			return buf, more
		})
		buf = wire.AppendUvarint(buf, uint64(treeLen(q.delayed)))
		if q.delayed != nil {
			q.delayed.Ascend(func(d delayed) bool {
				buf, d.Ref = wire.AppendVarint(buf, int64(d.at)), q.moved.of(d.Ref)
				buf = appendEntry(buf, &d.Entry)
				return room()
			})
		}
		buf = wire.AppendUvarint(buf, uint64(treeLen(q.dying)))
		if q.dying != nil {
			q.dying.Ascend(func(d dying) bool {
				d.Ref = q.moved.of(d.Ref)
				buf = appendEntry(buf, &d.Entry)
				buf = wire.AppendVarint(buf, int64(d.at))
				buf = append(buf, byte(d.reason))
				buf = wire.AppendString(buf, d.note)
				return room()
			})
		}
		if buf = append(buf, q.tail...); v.sectioned {
			(&sectionWriter{&buf, room, q.moved}).writeAll(q.sections)
		}
		if !room() {
			return failed
		}
	}
	if buf = append(buf, v.tail...); failed == nil && len(buf) > 0 {
		failed = emit(buf)
	}
	return failed
}

func treeLen[T any](t *btree.BTreeG[T]) int {
	if t == nil {
		return 0
	}
	return t.Len()
}

func (q *Queue) appendLoans(dst []byte) []byte {
	l := &q.ledger
	index := make(map[ConsumerID]int, len(q.roster.all))
	for i, c := range q.roster.all {
		index[c.id] = i
	}
	one := func(s SlotID) {
		ln := l.slots[s]
		dst = wire.AppendUvarint(dst, uint64(s))
		dst = wire.AppendUvarint(dst, uint64(index[ln.holder.id]))
		dst = wire.AppendUvarint(dst, ln.tag)
		dst = wire.AppendVarint(dst, int64(ln.deadline))
		dst = wire.AppendBool(dst, ln.extended)
		dst = appendEntry(dst, &ln.Entry)
	}
	dst = wire.AppendUvarint(dst, uint64(len(l.slots)))
	dst = wire.AppendUvarint(dst, uint64(l.n))
	for s := l.oldest; s != noSlot; s = l.slots[s].newer {
		one(s)
	}
	if l.extended != nil {
		l.extended.Ascend(func(x extension) bool { one(x.slot); return true })
	}
	for _, s := range l.free {
		dst = wire.AppendUvarint(dst, uint64(s))
	}
	return dst
}

// list returns the counters in the order in which snapshots hold them.
func (c *Counters) list() []*uint64 {
	return []*uint64{
		&c.Enqueued, &c.Delivered, &c.Acked, &c.Failed, &c.Released, &c.TimedOut, &c.Dead, &c.Expired, &c.Discarded,
		&c.Moved, &c.Purged, &c.Cancelled, &c.Replayed, &c.Rejected, &c.Evicted, &c.Duplicates, &c.Forgotten, &c.Done,
		&c.bytesIn, &c.bytesGone,
	}
}

// DecodeMachine reads what Machine.AppendTo wrote. It calls keep for each reference to the log. The error matches ErrForeignDir if a
// newer version wrote the snapshot.
func DecodeMachine(b []byte, keep func(engine.Ref)) (*Machine, error) {
	return ReadMachine(wire.NewReader(b), keep)
}

// readHead reads what comes before the queues. It returns the first byte too.
func readHead(r *wire.Reader) (m *Machine, first byte, err error) {
	first = r.Byte()
	version := first &^ snapshotAdded
	switch {
	case r.Err() != nil:
		return nil, 0, errtext.Errorf("snapshot: %w", r.Err())
	case version != snapshotVersion && version != snapshotTimed && version != snapshotShared:
		return nil, 0, errtext.Errorf("%w: snapshot of version %d, this binary reads %d, %d and %d",
			engine.ErrForeignDir, first, snapshotVersion, snapshotTimed, snapshotShared)
	}
	m = &Machine{Role: Role(r.Byte()), Queues: make(map[QueueID]*Queue), timers: newTimers()}
	if m.Role > RoleGroup {
		return nil, 0, errtext.Errorf("snapshot: %w", wire.ErrMalformed)
	}
	m.Now = Instant(r.Varint())
	m.session = decodeUint32(r)
	if first&snapshotRuled != 0 {
		if err := m.readRules(r); err != nil {
			return nil, 0, err
		}
	}
	if version != snapshotVersion {
		m.Clock = decodeClock(r)
	}
	if m.Shared = version == snapshotShared; m.Shared {
		m.members = decodeMembers(r)
	}
	if err := m.decodeDeclared(r, version != snapshotVersion); err != nil {
		return nil, 0, err
	}
	if first&snapshotRuled != 0 {
		m.Topology.decodeVersions(r)
	}
	if first&snapshotCluster != 0 {
		m.decodeReroutes(r)
		m.Topology.decodeGroups(r)
		if m.receipts.decode(r); !m.clustered() {
			r.Fail() // a machine would have written another version
		}
	}
	return m, first, nil
}

// ReadMachine is DecodeMachine for the rest of r.
func ReadMachine(r wire.Reader, keep func(engine.Ref)) (*Machine, error) {
	return readMachine(r, keep, nil)
}

// readMachine is ReadMachine. source is the view that has written r, or nil.
func readMachine(r wire.Reader, keep func(engine.Ref), source *View) (*Machine, error) {
	m, first, err := readHead(&r)
	if err != nil {
		return nil, err
	}
	version, evicts, ruled := first&^snapshotAdded, first&snapshotEvicts != 0, first&snapshotRuled != 0
	for i, q := range m.Order {
		q.decode(&r, m.Now, !m.Role.Declares(), version != snapshotVersion, ruled, m.readsJobs, keep, source.linesOf(i))
		if evicts {
			q.decodeEviction(&r, m.Now)
		}
		if m.readsSections {
			m.decodeSections(q, &r, keep)
		}
		if r.Err() != nil {
			return nil, errtext.Errorf("snapshot: queue %q: %w", q.Def.Name, r.Err())
		}
		m.arm(q)
		m.weighLater(q)
	}
	if first&snapshotPaced != 0 {
		m.decodePace(&r)
	}
	if version == snapshotTimed && !m.timed() || evicts != m.evictsInSteps() || first&snapshotExtended != 0 != m.extended() ||
		ruled != m.ruled() || m.readsSections != m.sectioned() || m.readsJobs != m.hasJobState() {
		r.Fail() // a machine would have written another version
	}
	m.readsSections, m.readsJobs = false, false
	if err := r.Done(); err != nil {
		return nil, errtext.Errorf("snapshot: %w", err)
	}
	return m, nil
}

// smallestEntry is the least number of bytes of an entry in a snapshot.
const smallestEntry = 7

func (q *Queue) decode(r *wire.Reader, now Instant, own, timed, ruled, jobs bool, keep func(engine.Ref), source []lineView) {
	if ruled {
		q.decodeRetained(r)
	}
	q.NextSeq = r.Uvarint()
	for _, n := range q.Count.list() {
		*n = r.Uvarint()
	}
	q.roster.turn = r.Uvarint()
	q.decodeThrottle(r)
	q.turns = decodeTurns(r)
	q.decodeLifetime(r, own)
	q.decodeOptionals(r, timed)
	seated := q.decodeGroups(r)
	q.decodeIDs(r, ruled)
	q.nameAll()
	optionals, ids, untaken, errors, extras := 0, 0, 0, 0, 0
	if q.status != nil {
		q.status.decode(r, now)
		untaken = q.status.messages.Len()
	}
	if ruled {
		q.decodeErrors(r)
	}
	if jobs {
		q.decodeJobs(r)
	}
	taken := func(e Entry) Entry {
		extras += int(bit(!q.extraOf(&e).isEmpty()))
		errors += int(bit(q.lastError(&e) != ""))
		if q.status != nil && q.status.messages.Has(tracked{number: q.number(e)}) {
			untaken--
		}
		if q.dedup().withMessage() && q.ids.has(q.number(e)) {
			ids++
		}
		if e.hasOptional {
			if optionals++; q.optionals == nil || !q.optionals.Has(optional{seq: e.Seq}) {
				r.Fail()
				e.hasOptional = false
			}
		}
		if r.Err() == nil {
			keep(e.Ref)
		}
		return e
	}
	take := func() Entry { return taken(decodeEntry(r, q.Def.Priorities)) }
	q.decodeReady(r, taken, source)
	if r.Err() != nil {
		return
	}
	if n := r.Count(smallestEntry); n > 0 {
		last := delayed{}
		for i := range n {
			d := delayed{at: Instant(r.Varint()), Entry: take()}
			if i > 0 && !byTime(last, d) || q.pausesInGroup(&d.Entry) && !q.charge(&d.Entry) {
				r.Fail()
				return
			}
			q.delay(d.Entry, d.at)
			last = d
		}
	}
	if n := r.Count(smallestEntry); n > 0 {
		q.dying = newDying()
		last := dying{}
		for i := range n {
			d := dying{Entry: take(), at: Instant(r.Varint()), reason: DeathReason(r.Byte()), note: r.String()}
			if i > 0 && !bySeqDying(last, d) || d.reason < DeadRejected || d.reason > deadLast ||
				q.dedup().withMessage() && q.ids.has(q.number(d.Entry)) {
				r.Fail()
				return
			}
			q.dying.ReplaceOrInsert(d)
			q.dyingBytes += int64(d.Size)
			last = d
		}
	}
	consumers := r.Count(6)
	if consumers > MaxConsumers {
		r.Fail()
		return
	}
	for range consumers {
		c := &consumer{id: ConsumerID(r.Uvarint())}
		prefetch := decodeUint32(r)
		c.priority = decodeConsumerPriority(r)
		c.pull, c.lastTag, c.turn = r.Bool(), r.Uvarint(), r.Uvarint()
		if prefetch > MaxPrefetch || q.roster.find(c.id) != nil {
			r.Fail()
			return
		}
		c.prefetch = int32(prefetch)
		q.roster.list(c)
	}
	q.decodeSingleActive(r)
	if q.decodeLoans(r, take); ruled {
		q.decodeHolds(r)
	}
	if optionals != treeLen(q.optionals) || q.dedup().withMessage() && ids != q.ids.len() || untaken != 0 ||
		errors != treeLen(q.lastErrors) || extras != q.extras.Len() || !q.reseat(seated) || !q.onlyActiveHolds() {
		r.Fail()
	}
	for _, c := range q.roster.all {
		q.roster.fix(c)
	}
}

func (q *Queue) decodeOptionals(r *wire.Reader, timed bool) {
	last := uint64(0)
	names := map[string]string{} // so that the messages with one GroupID share the string
	for range r.Count(5) {
		x := optional{seq: r.Uvarint(), ttl: time.Duration(r.Varint()), start: Instant(r.Varint())}
		if name := r.Bytes(); len(name) > 0 {
			if _, ok := names[string(name)]; !ok {
				names[string(name)] = string(name)
			}
			x.group = names[string(name)]
		}
		x.first = r.Uvarint()
		x.timed = timed && r.Bool()
		if len(x.group) > route.MaxNameBytes || x.seq <= last || x.first >= x.seq || x.ttl < NoWait || x.ttl > MaxDelay ||
			x == (optional{seq: x.seq}) || x.timed && x.start == 0 {
			r.Fail()
			return
		}
		q.setOptional(x)
		last = x.seq
	}
}

func (q *Queue) decodeLoans(r *wire.Reader, take func() Entry) {
	l := &q.ledger
	slots := r.Uvarint()
	loans := r.Count(smallestEntry)
	// Each slot without a delivery is listed as free, which takes at least a byte.
	if slots > uint64(loans+r.Len()) {
		r.Fail()
		return
	}
	l.slots = make([]*loan, slots)
	type held struct {
		extension
		extended bool
	}
	var inOrder []held
	for range loans {
		s, index := r.Uvarint(), r.Uvarint()
		tag, deadline, extended := r.Uvarint(), Instant(r.Varint()), r.Bool()
		e := take()
		if s >= slots || !q.charge(&e) || index >= uint64(len(q.roster.all)) || r.Err() != nil || l.slots[s] != nil {
			r.Fail()
			return
		}
		next := held{extension{deadline, SlotID(s)}, extended}
		if n := len(inOrder); n > 0 {
			before := inOrder[n-1]
			if before.extended && (!extended || !byDeadline(before.extension, next.extension)) ||
				!before.extended && !extended && deadline < before.deadline {
				r.Fail()
				return
			}
		}
		l.slots[s] = &loan{Entry: e, holder: q.roster.all[index], tag: tag, deadline: deadline, extended: extended}
		inOrder = append(inOrder, next)
	}
	taken := make([]bool, slots)
	for range int(slots) - loans {
		s := r.Uvarint()
		if s >= slots || taken[s] || l.slots[s] != nil {
			r.Fail()
			return
		}
		taken[s] = true
		l.free = append(l.free, SlotID(s))
	}
	// First the list by deadline, in the order in which it was written, then each holder's list by tag.
	for _, h := range inOrder {
		if h.extended {
			if l.extended == nil {
				l.extended = newExtended()
			}
			l.slots[h.slot].older, l.slots[h.slot].newer = noSlot, noSlot
			l.extended.ReplaceOrInsert(h.extension)
			continue
		}
		l.append(h.slot)
	}
	slices.SortFunc(inOrder, func(a, b held) int { return cmp.Compare(l.slots[a.slot].tag, l.slots[b.slot].tag) })
	for _, h := range inOrder {
		ln := l.slots[h.slot]
		newest := ln.holder.newest
		if ln.tag == 0 || ln.tag > ln.holder.lastTag || newest != noSlot && l.slots[newest].tag == ln.tag {
			r.Fail()
			return
		}
		l.linkToHolder(h.slot)
	}
}

// WriteTo implements io.WriterTo.
func (v *View) WriteTo(w io.Writer) (n int64, err error) {
	err = v.Write(func(piece []byte) error {
		k, err := w.Write(piece)
		n += int64(k)
		return err
	})
	return n, err
}
