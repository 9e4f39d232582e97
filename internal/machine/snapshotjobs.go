package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// jobsView is the extras, the listing and the buckets of a queue. They precede its messages in a snapshot, and so are no section: whether
// a message counts against its group, and whether that is held, depends on them.
type jobsView struct {
	extras  *btree.Tree[extra]
	listing *btree.Tree[listed]
	buckets *btree.Tree[groupBucket]
}

func (q *Queue) viewJobs() jobsView {
	v := jobsView{buckets: q.buckets.view()}
	if q.extras != nil {
		v.extras = btree.Clone(q.extras)
	}
	if q.status != nil && q.status.listing != nil {
		v.listing = btree.Clone(q.status.listing)
	}
	return v
}

// write appends each of the three trees as a count and its elements in order.
func (v *jobsView) write(buf *[]byte, room func() bool) {
	writeElements(v.extras, buf, room)
	writeElements(v.listing, buf, room)
	writeElements(v.buckets, buf, room)
}

func writeElements[T interface{ appendTo([]byte) []byte }](t *btree.Tree[T], buf *[]byte, room func() bool) {
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(t)))
	btree.Ascend(t, func(x T) bool {
		*buf = x.appendTo(*buf)
		return room()
	})
}

func (q *Queue) decodeJobs(r *wire.Reader) {
	q.decodeExtras(r)
	q.decodeListing(r)
	q.decodeBuckets(r)
}

// hasJobState reports whether m has state or declarations for single jobs that need RulesWorkflows. Earlier releases must refuse such a
// snapshot for its layout, and not take it for a damaged one.
func (m *Machine) hasJobState() bool {
	if bool(m.sawAMQP) || m.hasCheckedFlows() { // their layouts include jobsLayout
		return true
	}
	for def := range m.Topology.Queues {
		if declared := m.Topology.Declared(def); def.WorkflowField() != "" || declared.WorkflowField() != "" {
			return true
		}
	}
	return slices.ContainsFunc(m.schedules.all, func(s *model.ScheduleState) bool { return s.Message.OwnRetries() }) ||
		slices.ContainsFunc(m.Order, func(q *Queue) bool {
			return btree.Len(q.extras) > 0 || q.status != nil && btree.Len(q.status.listing) > 0 || q.Def.WorkflowField() != "" ||
				q.dedup().WorkflowField() != ""
		})
}
