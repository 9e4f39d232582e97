package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/wire"
)

// Dead letters leave their queue in the order of their deaths, so a new leader has to know that order. It is mostly that of their seqs, but
// not with priorities, delays or several consumers. The time of death does not tell either, since many commands can have the same time.
//
// So a message gets a rank if it dies after one with a higher seq, or while another has a rank. The messages without a rank have died
// first, in the order of their seqs.

// deathRank is the place of the dying message with a seq among all deaths of its queue.
type deathRank struct {
	seq  uint64
	rank uint64 // Count.Dead after its death
}

// rankDeath is called before the message with a seq joins the dying messages.
func (q *Queue) rankDeath(seq uint64) {
	if !q.rules.keepsDeathOrder() || !q.HasDying() {
		return
	}
	if last, _ := btree.Max(q.dying); last.Seq > seq || q.hasRanks() {
		q.addRank(deathRank{seq, q.Count.Dead})
	}
}

func (q *Queue) addRank(d deathRank) {
	trees.Make(&q.ranks, newRanks)
	btree.ReplaceOrInsert(q.ranks, d)
}

func (q *Queue) forgetRank(seq uint64) {
	if q.hasRanks() {
		btree.Delete(q.ranks, deathRank{seq: seq})
	}
}

func (q *Queue) hasRanks() bool { return btree.Len(q.ranks) > 0 }

// inOrderOfDeath calls visit for each dying message. q may change during a call of visit. A message that dies then may be left out.
func (q *Queue) inOrderOfDeath(visit func(dying)) {
	var ranked []deathRank
	for d, ok := q.dyingFrom(0); ok; d, ok = q.dyingFrom(d.Seq + 1) {
		if r, has := btree.Get(q.ranks, deathRank{seq: d.Seq}); has {
			ranked = append(ranked, r)
		} else {
			visit(d)
		}
	}
	slices.SortFunc(ranked, func(a, b deathRank) int { return cmp.Compare(a.rank, b.rank) })
	for _, r := range ranked {
		if d, ok := q.dyingMessage(r.seq); ok && !q.dropped {
			visit(d)
		}
	}
}

// dyingFrom returns the dying message with the lowest seq that is at least from.
func (q *Queue) dyingFrom(from uint64) (first dying, ok bool) {
	if q.dying == nil || q.dropped {
		return first, false
	}
	btree.AscendGreaterOrEqual(q.dying, dying{Entry: Entry{Seq: from}}, func(d dying) bool {
		first = d
		ok = true
		return false
	})
	return first, ok
}

func (q *Queue) viewRanks() func(*sectionWriter) {
	all := btree.Clone(q.ranks)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(all)))
		btree.Ascend(all, func(d deathRank) bool {
			*w.buf = wire.AppendUvarint(wire.AppendUvarint(*w.buf, d.seq), d.rank)
			return w.room()
		})
	}
}

func (*Machine) decodeRanks(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	var last deathRank
	for range r.Count(2) {
		d := deathRank{r.Uvarint(), r.Uvarint()}
		if d.seq <= last.seq || !q.IsDying(d.seq) {
			r.Fail()
			return
		}
		q.addRank(d)
		last = d
	}
}

// checkRanks tests invariant 26 of a queue.
func (q *Queue) checkRanks() {
	for d := range btree.All(q.ranks) {
		invariant.Check(q.IsDying(d.seq), "queue 26: message %d has a rank, and is not dying", d.seq)
	}
}
