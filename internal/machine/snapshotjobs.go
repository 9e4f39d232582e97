package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/wire"
)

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
