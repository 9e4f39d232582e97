package machine

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// This file decodes a snapshot. snapshotlayout.go describes the format.

// decodeDeclared reads what appendDeclared wrote, and makes the queues, which are empty.
func (m *Machine) decodeDeclared(r *wire.Reader, timed bool) (err error) {
	tr := wire.NewReader(r.Bytes())
	var queues []*Queue
	switch m.Role {
	case RoleAll, RoleMetadata:
		m.Topology, err = topology.Read(&tr, topology.Limits{})
		if err != nil {
			return errtext.Errorf("snapshot: topology: %w", err)
		}
		m.schedules.decode(r, m.Topology, m.Offset, timed)
		m.populate()
		return nil
	case RoleQueue:
		queues = append(queues, decodePlaced(&tr, 0))
		m.Topology = topology.OfQueue(queues[0].Def)
	case RoleGroup:
		m.placed, queues = decodeAllPlaced(&tr)
		m.Topology = topology.Empty(topology.Limits{})
	}
	if tr.Newer() {
		return errtext.Errorf("snapshot: %w", topology.ErrNewerSetting)
	}
	if tr.Done() != nil {
		return errtext.Errorf("snapshot: queue: %w", wire.ErrMalformed)
	}
	for _, q := range queues {
		m.add(q)
	}
	return nil
}

// DecodeMachine reads what Machine.AppendTo wrote. It calls keep for each reference to the log. The error matches ErrForeignDir if a
// newer version wrote the snapshot.
func DecodeMachine(b []byte, keep func(logapi.Ref)) (*Machine, error) {
	return ReadMachine(wire.NewReader(b), keep)
}

// readHead reads what comes before the queues. It returns the first byte and the layout too.
func readHead(r *wire.Reader) (m *Machine, first byte, l layout, err error) {
	first = r.Byte()
	version := first &^ snapshotAdded
	switch {
	case r.Err() != nil:
		return nil, 0, 0, errtext.Errorf("snapshot: %w", r.Err())
	case version != snapshotVersion && version != snapshotTimed && version != snapshotShared:
		return nil, 0, 0, errtext.Errorf("%w: snapshot of version %d, this binary reads %d, %d and %d",
			engine.ErrForeignDir, first, snapshotVersion, snapshotTimed, snapshotShared)
	}
	m = &Machine{Role: Role(r.Byte()), Queues: make(map[model.QueueID]*Queue), timers: newTimers()}
	if m.Role > RoleGroup {
		return nil, 0, 0, errtext.Errorf("snapshot: %w", wire.ErrMalformed)
	}
	m.Now = model.Instant(r.Varint())
	m.session = model.DecodeUint32(r)
	if first&snapshotRuled != 0 {
		l, err = m.readRules(r)
		if err != nil {
			return nil, 0, 0, err
		}
	}
	if version != snapshotVersion {
		m.Clock = decodeClock(r)
	}
	m.Shared = version == snapshotShared
	if m.Shared {
		left := m.members.left // from a section, which comes first
		m.members = decodeMembers(r)
		m.members.left = left
	}
	if err := m.decodeDeclared(r, version != snapshotVersion); err != nil {
		return nil, 0, 0, err
	}
	if first&snapshotRuled != 0 {
		m.Topology.DecodeVersions(r)
	}
	if first&snapshotCluster != 0 {
		m.decodeReroutes(r)
		m.Topology.DecodeGroups(r)
		m.receipts.decode(r)
		if !m.clustered() {
			r.Fail() // a machine would have written another version
		}
	}
	return m, first, l, nil
}

// ReadMachine is DecodeMachine for the rest of r.
func ReadMachine(r wire.Reader, keep func(logapi.Ref)) (*Machine, error) {
	return readMachine(r, keep, nil)
}

// readMachine is ReadMachine. source is the view that has written r, or nil.
func readMachine(r wire.Reader, keep func(logapi.Ref), source *View) (*Machine, error) {
	m, first, l, err := readHead(&r)
	if err != nil {
		return nil, err
	}
	version, evicts := first&^snapshotAdded, first&snapshotEvicts != 0
	for i, q := range m.Order {
		restored := q.decode(&r, m, version != snapshotVersion, l, keep, source.queueAt(i))
		if evicts {
			q.decodeEviction(&r, m.Now)
		}
		if l >= sectionsLayout {
			if err := m.decodeSections(q, &r, keep); err != nil {
				return nil, err
			}
		}
		if r.Err() == nil && !q.groups.RestorePositions(restored) { // only now, since a section says which groups are paused
			r.Fail()
		}
		if r.Err() != nil {
			return nil, errtext.Errorf("snapshot: queue %q: %w", q.Def.Name, r.Err())
		}
		m.arm(q)
		m.markMemoryStale(q)
	}
	if first&snapshotPaced != 0 {
		m.decodePace(&r)
	}
	if version == snapshotTimed && !m.timed() || evicts != m.evictsInSteps() || first&snapshotExtended != 0 != m.extended() ||
		l != m.layout() {
		r.Fail() // a machine would have written another version
	}
	if err := r.Done(); err != nil {
		return nil, errtext.Errorf("snapshot: %w", err)
	}
	return m, nil
}

// decode reads a queue up to its sections. It returns the message groups for RestorePositions.
func (q *Queue) decode(
	r *wire.Reader, m *Machine, timed bool, l layout, keep func(logapi.Ref), source *queueView,
) (restored []*groups.Group) {
	ruled := l >= ruledLayout
	if ruled {
		q.decodeRetained(r)
	}
	q.NextSeq = r.Uvarint()
	for _, n := range q.counters() {
		*n = r.Uvarint()
	}
	q.consumers.SkipTurns(r.Uvarint())
	q.decodeThrottle(r)
	q.blocked = decodeBlockedPublishes(r)
	q.decodeLifetime(r, !m.Role.Declares())
	q.decodeOptionals(r, timed, source.optionals)
	restored = q.groups.DecodeOrder(r)
	q.decodeIDs(r, ruled)
	q.noteSeqs()
	optionals, ids, untaken, errors, extras := 0, 0, 0, 0, 0
	if q.status != nil {
		q.status.Decode(r, m.Now)
		untaken = q.status.Messages()
	}
	if ruled {
		q.lastErrors.Decode(r, source.errors)
	}
	if l >= jobsLayout {
		q.decodeJobs(r)
	}
	if l >= durableLayout {
		q.journals = journal.Decode(r, q.rules.marksExtendedJournals())
	}
	var withJournal journalTally
	taken := func(e Entry) Entry {
		withJournal.add(q, &e)
		extras += int(bit(!q.extraOf(&e).isEmpty()))
		errors += int(bit(e.Failures > 0 && q.lastErrors.Has(q.number(e))))
		if q.status != nil && q.status.Tracks(q.number(e)) {
			untaken--
		}
		if q.dedup().EndsWithMessage() && q.ids.Has(q.number(e)) {
			ids++
		}
		if e.HasOptional {
			optionals++
			if q.optionals == nil || !btree.Has(q.optionals, optional{seq: e.Seq}) {
				r.Fail()
				e.HasOptional = false
			}
		}
		if r.Err() == nil {
			keep(e.Ref)
		}
		return e
	}
	take := func() Entry { return taken(backlog.DecodeEntry(r, q.Def.Priorities)) }
	q.ready.Decode(r, q.Def.Priorities, source.ready, taken, func(e Entry) { q.pushReady(&e) })
	if r.Err() != nil {
		return nil
	}
	q.decodeDelayed(r, source.delayed, taken)
	if r.Err() != nil {
		return nil
	}
	if n := r.Count(backlog.SmallestEntry); n > 0 {
		q.dying = newDying()
		last := dying{}
		for i := range n {
			d := dying{Entry: take(), at: model.Instant(r.Varint()), reason: model.DeathReason(r.Byte()), note: r.String()}
			if i > 0 && d.Seq <= last.Seq || d.reason < model.DeadRejected || d.reason > model.LastDeathReason ||
				q.dedup().EndsWithMessage() && q.ids.Has(q.number(d.Entry)) {
				r.Fail()
				return nil
			}
			btree.ReplaceOrInsert(q.dying, d)
			q.dyingBytes += int64(d.Size)
			last = d
		}
	}
	if !q.consumers.Decode(r, MaxConsumers) {
		return nil
	}
	q.orderConsumers()
	if q.Def.SingleActiveConsumer {
		q.consumers.DecodeSingleActive(r)
	}
	for _, dv := range q.ledger.Decode(r, &q.consumers, q.Def.Priorities) {
		dv.Entry = taken(dv.Entry)
		if !q.restoreCount(&dv.Entry) {
			r.Fail()
		}
	}
	if ruled {
		q.groups.DecodeHolds(r)
	}
	if optionals != btree.Len(q.optionals) || q.dedup().EndsWithMessage() && ids != q.ids.Len() || untaken != 0 ||
		errors != q.lastErrors.Len() || extras != btree.Len(q.extras) || !withJournal.matches(q) ||
		!q.consumers.OnlyActiveHolds() || !q.holdsHaveConsumers() {
		r.Fail()
	}
	for _, c := range q.consumers.All() {
		q.consumers.Fix(c)
	}
	return restored
}

func (q *Queue) decodeOptionals(r *wire.Reader, timed bool, source *btree.Tree[optional]) {
	last := uint64(0)
	names := map[string]string{} // so that the messages with one GroupID share the string
	for range r.Count(5) {
		x := optional{seq: r.Uvarint(), ttl: time.Duration(r.Varint()), start: model.Instant(r.Varint())}
		if name := r.Bytes(); len(name) > 0 {
			x.group = names[string(name)]
			if x.group == "" {
				x.group = string(name)
				names[x.group] = x.group
			}
		}
		x.number = r.Uvarint()
		x.timed = timed && r.Bool()
		if len(x.group) > route.MaxNameBytes || x.seq <= last || x.number >= x.seq || x.ttl < model.NoWait || x.ttl > model.MaxDelay ||
			x == (optional{seq: x.seq}) || x.timed && x.start == 0 {
			r.Fail()
			return
		}
		trees.Restore(&q.optionals, newOptionals, source, x)
		q.changedOptional(&x, &optional{})
		last = x.seq
	}
}

// decodeDelayed reads the delayed messages, and calls taken for each. source is as for trees.Restore.
func (q *Queue) decodeDelayed(r *wire.Reader, source *btree.Tree[delayed], taken func(Entry) Entry) {
	// Sorting an eighth at a time still finds a dozen messages in each block of the other trees, and takes little memory.
	const batches = 8
	n := r.Count(backlog.SmallestEntry)
	size := (n + batches - 1) / batches
	if source != nil {
		size = 1 // a copy is made beside a running broker, and has time but no memory
	}
	batch, last := make([]delayed, 0, size), delayed{}
	for i := range n {
		d := delayed{at: model.Instant(r.Varint()), Entry: backlog.DecodeEntry(r, q.Def.Priorities)}
		if r.Err() != nil || i > 0 && !byTime(last, d) || q.backoffHoldsGroup(&d.Entry) && !q.restoreCount(&d.Entry) {
			r.Fail()
			return
		}
		trees.Restore(&q.delayed, newDelayed, source, d)
		last = d
		batch = append(batch, d)
		if len(batch) == size || i == n-1 {
			trees.VisitSorted(batch, func(d *delayed) uint64 { return d.Seq }, func(d *delayed) { q.addedToDelayed(taken(d.Entry), d.at) })
			batch = batch[:0]
		}
	}
}
