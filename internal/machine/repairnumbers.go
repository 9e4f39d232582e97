package machine

import (
	"github.com/boursemq/bourse/internal/model"
)

// Behind a gap, a message may not get the number that it had: the gap may hold messages, and those that were refused are enqueued now. A
// locator from before would then lead to a neighbour. So the messages behind the gap get numbers that were never issued.

// renumbering says that a queue has skipped by seqs when its next one was from. The zero value changes nothing.
type renumbering struct{ from, by uint64 }

// position returns where the message is that was seen at p, if the gap has not shifted it.
func (x renumbering) position(p model.Position) model.Position {
	if p.Seq >= x.from {
		p.Seq += x.by
	}
	if p.OriginalSeq != 0 && p.OriginalSeq >= x.from {
		p.OriginalSeq += x.by
	}
	return p
}

func (q *Queue) renumber(s Skip) {
	next := s.Seq(q.NextSeq)
	q.renumbering = renumbering{from: q.NextSeq, by: next - q.NextSeq}
	q.NextSeq = next
}

// keepOrigins gives the renumbered jobs of q the origins that follow from their former numbers, since handlers may have used those.
func (q *Queue) keepOrigins() {
	if !q.RunsDurableJobs() {
		return
	}
	for m := range q.Messages {
		number := m.Position.Number()
		if number < q.renumbering.from {
			continue
		}
		e, _ := q.entryAt(m.Position)
		if q.journalOrNew(&e).Origin() == q.originOf(&e) {
			q.restoreOrigin(&e, q.originFor(number-q.renumbering.by, e.Arrived))
		}
	}
}
