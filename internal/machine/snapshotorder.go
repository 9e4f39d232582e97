package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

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
