package machine

import (
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// A purge keeps the unacked and the dying messages. This file builds the trees that hold only those. prepare.go explains when.

// preparePurge returns the preparation of a purge, and starts one if there is none.
func (q *Queue) preparePurge() *preparation {
	if q.prepared.purge != nil {
		return q.prepared.purge
	}
	k := &survivors{q: q, groups: groups.NewSurvivors()}
	p := &preparation{Rebuild: trees.Rebuild{Swaps: []func(){k.swap}}}
	q.prepared.purge = p
	q.prepared.survivors = k
	if q.status != nil {
		k.kept.status = status.NewSurvivors()
	}
	trees.Follow(&p.Rebuild, q.dying, func(d dying) { k.keep(d.Entry) }, func(d dying) { k.kept.dropState(&d.Entry) })
	if q.dedup().EndsWithMessage() {
		k.ids = q.ids.PreparePurge(&p.Rebuild)
	}
	p.Walks = append(p.Walks, k)
	return p
}

// survivors collects what remains of a queue after a purge. It is a btree.Walk over the slots of the ledger. The queue reports all
// later changes of the ledger to it.
type survivors struct {
	q      *Queue
	slot   model.SlotID // the walk has passed the slots below this one
	kept   Queue        // the per-message state
	groups groups.Survivors
	ids    *dedup.Survivors // nil unless ids last until their messages are done
}

// Step implements btree.Walk. Free slots cost next to nothing, and do not count.
func (k *survivors) Step(most int) (did int) {
	for slots := k.q.ledger.Slots(); did < most && int(k.slot) < len(slots); {
		s := k.slot
		k.slot++
		if slots[s] != nil {
			k.delivered(s, slots[s].Entry)
			did++
		}
	}
	return did
}

// Stop implements btree.Walk.
func (k *survivors) Stop() { k.q.prepared.survivors = nil }

func (k *survivors) delivered(s model.SlotID, e Entry) {
	if s >= k.slot {
		k.count(e, 0) // its message group has taken a new turn
		return
	}
	k.count(e, 1)
	k.keep(e)
	if k.ids != nil {
		k.ids.Keep(k.q.number(e))
	}
}

func (k *survivors) ended(s model.SlotID, e Entry) {
	if s >= k.slot {
		return
	}
	k.count(e, -1)
	k.kept.dropState(&e)
	if k.ids != nil {
		k.ids.Drop(k.q.number(e))
	}
}

// keep copies the per-message state of e.
func (k *survivors) keep(e Entry) {
	state := k.q.stateOf(&e)
	k.kept.putState(&e, &state)
}

// refresh follows a change of the per-message state of e, which is kept.
func (k *survivors) refresh(e *Entry) {
	k.kept.records.Take(k.q.number(*e))
	k.keep(*e)
	if e.Failures == 0 && k.kept.lastErrors.Len() > 0 {
		k.kept.lastErrors.Drop(k.q.number(*e))
	}
	if e.Failures == 0 && !k.kept.crashes.IsEmpty() {
		k.kept.crashes.Drop(k.q.number(*e))
	}
}

// count adds n to the unacked messages of the message group of e, and updates the group's position.
func (k *survivors) count(e Entry, n int) {
	if e.Counted {
		k.groups.Count(k.q.groupOf(e), n)
	}
}

func (k *survivors) swap() {
	q := k.q
	if s := q.journals; s != nil {
		k.kept.journals = s.AfterPurge(k.kept.makeJournals())
	}
	q.refs.freeLater(q.records.Without(k.kept.records))
	q.messageTables = k.kept.messageTables
	if q.status != nil {
		q.status.KeepOnly(k.kept.status)
	}
	q.groups.KeepOnly(k.groups)
}
