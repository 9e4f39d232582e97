package machine

import (
	"io"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

func bit(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

// View is the state of a machine at one moment. It can be written out while the machine continues, because it shares blocks and trees with
// the machine copy-on-write. The time to take a view therefore grows with the number of queues, consumers, unacked messages and blocks, and
// not with the number of messages in the backlog.
type View struct {
	timed  bool
	layout layout
	head   []byte
	queues []queueView
	tail   []byte
}

// queueView is the section of a view for one queue, in the order in which it is written.
type queueView struct {
	head      []byte
	optionals *btree.Tree[optional]
	ids       [2]dedup.View // of Dedup, of the inbox
	status    *status.Index
	errors    status.LastErrors
	jobs      jobsView
	journals  journal.View
	groups    groups.OrderView
	ready     backlog.View
	delayed   *btree.Tree[delayed]
	dying     *btree.Tree[dying]
	tail      []byte
	sections  []sectionView
	moved     relocation
}

// View returns the state as it is now.
func (m *Machine) View() *View {
	v := &View{timed: m.timed(), layout: m.layout()}
	v.queues = make([]queueView, 0, len(m.Order))
	v.head = []byte{snapshotVersion, byte(m.Role)}
	v.head = wire.AppendVarint(v.head, int64(m.Now))
	v.head = wire.AppendUvarint(v.head, uint64(m.session))
	if v.layout >= ruledLayout {
		v.head = m.appendRules(v.head, v.layout)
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
	if v.layout >= ruledLayout {
		v.head[0] |= snapshotRuled
		v.head = m.Topology.AppendVersions(v.head)
	}
	if m.clustered() {
		v.head[0] |= snapshotCluster
		v.head = m.receipts.appendTo(m.Topology.AppendGroups(m.appendReroutes(v.head)))
	}
	for _, q := range m.Order {
		v.queues = append(v.queues, q.view(v.layout >= ruledLayout))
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

func (q *Queue) view(ruled bool) queueView {
	v := queueView{ready: q.ready.View(), status: q.status.View(), jobs: q.viewJobs(), sections: q.viewSections()}
	v.journals = q.journals.View()
	if ruled {
		v.head = q.retained.appendTo(v.head)
	}
	v.head = wire.AppendUvarint(v.head, q.NextSeq)
	for _, n := range q.counters() {
		v.head = wire.AppendUvarint(v.head, *n)
	}
	v.head = wire.AppendUvarint(v.head, q.consumers.Deliveries())
	v.head = q.throttle.appendTo(v.head, q.Def.Rate)
	v.head = q.appendLifetime(q.blocked.appendTo(v.head))
	if q.optionals != nil {
		v.optionals = btree.Clone(q.optionals)
	}
	v.ids = [...]dedup.View{q.ids.View(), q.inbox.View()}
	v.errors = q.lastErrors.View()
	v.groups = q.groups.ViewOrder()
	if q.delayed != nil {
		v.delayed = btree.Clone(q.delayed)
	}
	if q.dying != nil {
		v.dying = btree.Clone(q.dying)
	}
	v.tail = q.consumers.AppendTo(v.tail)
	if q.Def.SingleActiveConsumer {
		v.tail = q.consumers.AppendSingleActive(v.tail)
	}
	v.tail = q.ledger.AppendTo(v.tail, &q.consumers)
	if ruled {
		v.tail = q.groups.AppendHolds(v.tail)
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

// PieceBytes is about how many bytes View.Write passes to emit at a time.
const PieceBytes = 64 << 10

// Write passes the snapshot to emit in pieces, each of which is valid only during that call. It stops at the first error of emit, and
// returns it.
func (v *View) Write(emit func(piece []byte) error) error {
	buf := append(make([]byte, 0, PieceBytes+1024), v.head...)
	var failed error
	room := func() bool { // called after each element
		if len(buf) >= PieceBytes && failed == nil {
			failed = emit(buf)
			buf = buf[:0]
		}
		return failed == nil
	}
	for i := range v.queues {
		q := &v.queues[i]
		buf = append(buf, q.head...)
		buf = wire.AppendUvarint(buf, uint64(btree.Len(q.optionals)))
		if q.optionals != nil {
			btree.Ascend(q.optionals, func(x optional) bool {
				buf = wire.AppendUvarint(buf, x.seq)
				buf = wire.AppendVarint(buf, int64(x.ttl))
				buf = wire.AppendVarint(buf, int64(x.start))
				buf = wire.AppendUvarint(wire.AppendString(buf, x.group), x.number)
				if v.timed {
					buf = wire.AppendBool(buf, x.timed)
				}
				return room()
			})
		}
		q.groups.Write(&buf, room)
		for _, ids := range q.ids {
			ids.Write(&buf, room, v.layout >= ruledLayout)
		}
		if q.status != nil {
			q.status.Write(&buf, room)
		}
		if v.layout >= ruledLayout {
			q.errors.Write(&buf, room)
		}
		if v.layout >= jobsLayout {
			q.jobs.write(&buf, room)
		}
		if v.layout >= durableLayout {
			q.journals.Write(&buf, room)
		}
		buf = q.ready.Write(buf, q.moved, func(b []byte) ([]byte, bool) {
			buf = b
			more := room()
			return buf, more
		})
		buf = wire.AppendUvarint(buf, uint64(btree.Len(q.delayed)))
		if q.delayed != nil {
			btree.Ascend(q.delayed, func(d delayed) bool {
				buf = wire.AppendVarint(buf, int64(d.at))
				d.Ref = q.moved.of(d.Ref)
				buf = backlog.AppendEntry(buf, &d.Entry)
				return room()
			})
		}
		buf = wire.AppendUvarint(buf, uint64(btree.Len(q.dying)))
		if q.dying != nil {
			btree.Ascend(q.dying, func(d dying) bool {
				d.Ref = q.moved.of(d.Ref)
				buf = backlog.AppendEntry(buf, &d.Entry)
				buf = wire.AppendVarint(buf, int64(d.at))
				buf = append(buf, byte(d.reason))
				buf = wire.AppendString(buf, d.note)
				return room()
			})
		}
		buf = append(buf, q.tail...)
		if v.layout >= sectionsLayout {
			(&sectionWriter{&buf, room, q.moved}).writeAll(q.sections)
		}
		if !room() {
			return failed
		}
	}
	buf = append(buf, v.tail...)
	if failed == nil && len(buf) > 0 {
		failed = emit(buf)
	}
	return failed
}

// counters returns the counters in the order in which snapshots hold them.
func (q *Queue) counters() []*uint64 {
	c := &q.Count
	return []*uint64{
		&c.Enqueued, &c.Delivered, &c.Acked, &c.Failed, &c.Released, &c.TimedOut, &c.Dead, &c.Expired, &c.Discarded,
		&c.Moved, &c.Purged, &c.Cancelled, &c.Replayed, &c.Rejected, &c.Evicted, &c.Duplicates, &c.Forgotten, &c.Done,
		&q.bytesIn, &q.bytesGone,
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

// A backup copies the machines of a running node, and writes their state for another log. Neither step may hold a long backlog in memory a
// second time.

// ReadCopy is ReadMachine for what v has written. The result shares the packed blocks of v, and its trees of delayed messages,
// optional attributes and last errors.
func (v *View) ReadCopy(r wire.Reader) (*Machine, error) {
	return readMachine(r, func(logapi.Ref) {}, v)
}

// queueAt returns the section of the queue with an index. If v is nil, the section is empty.
func (v *View) queueAt(queue int) *queueView {
	if v == nil {
		return &queueView{}
	}
	return &v.queues[queue]
}

// relocation translates a ref to the place of the same command in another log. nil leaves refs unchanged.
type relocation func(logapi.Ref) logapi.Ref

func (to relocation) of(ref logapi.Ref) logapi.Ref {
	if to == nil {
		return ref
	}
	return to(ref)
}

// RelocatedView is View for another log, in which the command at a ref of a queue is at to(queue, ref). m must have no unacked messages. to
// is called whenever the view is written.
func (m *Machine) RelocatedView(to func(model.QueueID, logapi.Ref) logapi.Ref) *View {
	v := m.View()
	for i, q := range m.Order {
		id := q.Def.ID
		v.queues[i].moved = func(ref logapi.Ref) logapi.Ref { return to(id, ref) }
	}
	return v
}

// jobsView has the extras, the listing and the buckets of a queue. In a snapshot they precede the messages, and so cannot be a section:
// they decide whether a message counts against its group, and whether that group is blocked.
type jobsView struct {
	extras  *btree.Tree[extra]
	listing status.ListingView
	buckets groups.BucketsView
}

func (q *Queue) viewJobs() jobsView {
	v := jobsView{buckets: q.groups.ViewBuckets()}
	if q.extras != nil {
		v.extras = btree.Clone(q.extras)
	}
	v.listing = q.status.ViewListing()
	return v
}

// write appends each of the three trees as a count and its elements in order.
func (v *jobsView) write(buf *[]byte, room func() bool) {
	trees.Write(v.extras, buf, room, extra.appendTo)
	v.listing.Write(buf, room)
	v.buckets.Write(buf, room)
}

func (q *Queue) decodeJobs(r *wire.Reader) {
	q.decodeExtras(r)
	q.status.DecodeListing(r)
	q.groups.DecodeBuckets(r)
}
