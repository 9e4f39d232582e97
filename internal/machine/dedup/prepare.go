package dedup

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// MakeTrees allocates the trees that x would otherwise allocate for its first id, so that a rebuild can follow them.
func (x *Index) MakeTrees() {
	trees.Make(&x.byKey, newIDKeys)
	trees.Make(&x.inOrder, newIDs)
}

// PrepareReadyTimes adds to p the work of replacing each ReadyAt with the result of moved.
func (x *Index) PrepareReadyTimes(p *trees.Rebuild, moved func(number uint64, at model.Instant) model.Instant) {
	trees.Convert(p, &x.inOrder, func(id ID) ID {
		id.ReadyAt = moved(id.Number, id.ReadyAt)
		return id
	})
}

// Survivors collects the ids that remain after a purge, if ids last until their messages are done.
type Survivors struct {
	from    *Index
	kept    Index
	numbers map[uint64]bool // of the unacked messages; for lookup only
}

// PreparePurge adds to p the work of dropping all ids but those that the result is told to keep. It returns nil if x never had an id.
func (x *Index) PreparePurge(p *trees.Rebuild) *Survivors {
	if x.inOrder == nil {
		return nil
	}
	k := &Survivors{from: x, numbers: map[uint64]bool{}}
	k.kept.MakeTrees()
	p.Add(btree.Watch(x.inOrder, k.put, func(id ID) { k.kept.Remove(id.Number) }))
	p.Swaps = append(p.Swaps, func() { *x = k.kept })
	return k
}

// Keep keeps the id of the message with a number.
func (k *Survivors) Keep(number uint64) {
	k.numbers[number] = true
	if id, ok := k.from.At(number); ok {
		k.put(id)
	}
}

// Drop undoes Keep.
func (k *Survivors) Drop(number uint64) {
	delete(k.numbers, number)
	k.kept.Remove(number)
}

func (k *Survivors) put(id ID) {
	if k.numbers[id.Number] {
		k.kept.put(id)
	}
}

// nextIDs builds the remembered ids under a new window and limit. As a btree.Walk, it drops the ids that have expired since they were
// added.
type nextIDs struct {
	now   *model.Instant // the time of the latest step of the rebuild
	by    model.Instant  // how much longer the window is
	limit int
	kept  Index
	// over has the ids beyond the limit: given ids at index 0, and generated ids at 1. They return to kept if others go before the command
	// comes.
	over [2]*btree.Tree[ID]
}

// PrepareUpdate adds to p the work for a window that is longer by by, and for a new limit. The caller keeps now current. The swap adds to
// forgotten how many ids were beyond the limit.
func (x *Index) PrepareUpdate(p *trees.Rebuild, now *model.Instant, by model.Instant, limit int, forgotten *uint64) {
	n := &nextIDs{now: now, by: by, limit: limit, kept: Index{byKey: newIDKeys(), inOrder: newIDs()}}
	n.over[0] = newIDs()
	n.over[1] = newIDs()
	trees.Follow(p, x.inOrder, n.add, n.remove)
	p.Walks = append(p.Walks, n)
	p.Swaps = append(p.Swaps, func() {
		*x = n.kept
		*forgotten += uint64(btree.Len(n.over[0]) + btree.Len(n.over[1]))
	})
}

// expired reports whether an id has expired under the new window or under the old one. until is its expiry under the new window.
func (n *nextIDs) expired(until model.Instant) bool { return min(until, until-n.by) <= *n.now }

func (n *nextIDs) add(id ID) {
	if id.Until != 0 {
		id.Until += n.by
		if n.expired(id.Until) {
			return
		}
	}
	n.kept.put(id)
	if n.kept.Len() > n.limit {
		out := n.kept.evictionCandidate()
		n.kept.Remove(out.Number)
		btree.ReplaceOrInsert(n.over[wire.Bit(out.Generated)], out)
	}
}

func (n *nextIDs) remove(id ID) {
	btree.Delete(n.over[wire.Bit(id.Generated)], id)
	n.kept.Remove(id.Number)
	for _, over := range n.over {
		if n.kept.Len() < n.limit && btree.Len(over) > 0 {
			newest, _ := btree.DeleteMax(over)
			n.kept.put(newest)
		}
	}
}

// Step implements btree.Walk.
func (n *nextIDs) Step(most int) (did int) {
	for ; did < most; did++ {
		id, ok := n.kept.oldest()
		for _, over := range n.over {
			if older, has := btree.Min(over); has && older.Number < id.Number {
				id = older
			}
		}
		if !ok || id.Until == 0 || !n.expired(id.Until) {
			break
		}
		n.remove(id)
	}
	return did
}

// Stop implements btree.Walk.
func (n *nextIDs) Stop() {}
