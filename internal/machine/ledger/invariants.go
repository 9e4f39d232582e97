package ledger

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// Check panics if an invariant of l does not hold. r has the consumers of its queue.
func (l *Ledger) Check(r *ConsumerSet) {
	free := make(map[model.SlotID]bool, len(l.free))
	for _, s := range l.free {
		invariant.Check(!free[s] && l.slots[s] == nil, "ledger 1: slot %d is free twice or held", s)
		free[s] = true
	}
	invariant.Check(len(l.free)+l.n == len(l.slots), "ledger 1: %d free and %d held of %d slots", len(l.free), l.n, len(l.slots))
	listed, bytes := 0, int64(0)
	last := model.Instant(-1 << 63)
	for s := l.oldest; s != model.NoSlot; s = l.slots[s].newer {
		invariant.Check(l.slots[s].deadline >= last && !l.slots[s].extended, "ledger 3: slot %d", s)
		last = l.slots[s].deadline
		listed++
	}
	for x := range btree.All(l.extended) {
		invariant.Check(l.slots[x.slot].extended && l.slots[x.slot].deadline == x.deadline, "ledger 1: slot %d in the tree", x.slot)
		listed++
	}
	invariant.Check(listed == l.n, "ledger 1: %d deliveries have a deadline, %d exist", listed, l.n)
	held := 0
	for _, c := range r.all {
		tag, n, before := uint64(0), int32(0), bytes
		for s := c.oldest; s != model.NoSlot; s = l.slots[s].nextOfHolder {
			dv := l.slots[s]
			invariant.Check(dv.holder == c && dv.tag > tag && dv.tag <= c.lastTag, "ledger 2: slot %d, tag %d", s, dv.tag)
			invariant.Check(dv.Deliveries > 0, "ledger 2: slot %d was never delivered", s)
			tag = dv.tag
			bytes += int64(dv.Size)
			n++
		}
		invariant.Check(n == c.outstanding, "ledger 2: consumer %x holds %d, counted %d", c.id, n, c.outstanding)
		invariant.Check(bytes-before == c.bytes, "ledger 2: consumer %x holds %d bytes, counted %d", c.id, bytes-before, c.bytes)
		held += int(n)
	}
	invariant.Check(held == l.n && bytes == l.bytes, "ledger 4: %d deliveries of %d bytes, counted %d and %d", held, bytes, l.n, l.bytes)
	spares := 0
	for dv := l.spare; dv != nil; dv = dv.next {
		invariant.Check(*dv == Delivery{next: dv.next}, "ledger 5: something is left in a spare delivery")
		spares++
	}
	invariant.Check(spares == l.spares, "ledger 5: %d spare deliveries, counted %d", spares, l.spares)
}

// Check panics if an invariant of r, or of a lease, does not hold.
func (r *ConsumerSet) Check() {
	eligible := 0
	invariant.Check(r.byID == nil || len(r.byID) == len(r.all), "consumers 4: %d consumers, %d by id", len(r.all), len(r.byID))
	for _, c := range r.all {
		invariant.Check(r.Find(c.id) == c, "consumers 4: consumer %x is not found", c.id)
		invariant.Check(c.window == 0 || c.Receives() && !c.Detaching(), "consumers 5: consumer %x has a window", c.id)
		room := c.hasRoom()
		invariant.Check(room == (c.index >= 0), "consumers 2: consumer %x, %d of %d, index %d", c.id, c.outstanding, c.prefetch, c.index)
		if room {
			invariant.Check(r.eligible[c.index] == c, "consumers 2: consumer %x is not at its index", c.id)
			eligible++
		}
	}
	invariant.Check(eligible == len(r.eligible), "consumers 2: %d eligible, %d have room", len(r.eligible), eligible)
	for i := 1; i < len(r.eligible); i++ {
		invariant.Check(!r.before(i, (i-1)/2), "consumers 3: element %d is before its parent", i)
	}
	r.checkRests()
	r.checkLeases()
	r.checkIndex()
}

// checkIndex tests invariant 7 of a ConsumerSet.
func (r *ConsumerSet) checkIndex() {
	scan, keys := ConsumerSet{topPriority: r.topPriority}, 0
	for i, c := range r.all {
		invariant.Check(i == 0 || r.all[i-1].position < c.position, "consumers 7: consumer %x is out of order", c.id)
		invariant.Check(c.priority <= r.topPriority, "consumers 7: consumer %x is above the top priority", c.id)
		scan.count(c, 1)
		keys += int(bit(c.HasLease() && !c.Detaching()))
		if c.requeue.why != RequeueNone {
			scan.requeueing = append(scan.requeueing, c)
		}
	}
	invariant.Check(scan.counts == r.counts, "consumers 7: %+v, counted %+v", scan.counts, r.counts)
	invariant.Check(len(r.all) == 0 || r.counts.atTop > 0, "consumers 7: none has the top priority")
	invariant.Check(slices.Equal(scan.requeueing, r.requeueing), "consumers 7: the list of %d requeues is wrong", len(r.requeueing))
	invariant.Check(keys == len(r.byKey), "consumers 7: %d keys, %d in the index", keys, len(r.byKey))
}

// checkRests tests invariant 6 of a ConsumerSet.
func (r *ConsumerSet) checkRests() {
	first := model.Instant(0)
	for _, c := range r.all {
		invariant.Check(c.failures.streak > 0 || c.failures == consumerFailures{}, "consumers 6: consumer %x has %+v", c.id, c.failures)
		first = model.Earlier(first, c.failures.restUntil)
	}
	invariant.Check(first == r.firstRestEnd, "consumers 6: the first rest ends at %d, recorded %d", first, r.firstRestEnd)
}

// checkLeases tests the invariants of clientLease.
func (r *ConsumerSet) checkLeases() {
	first := model.Instant(0)
	for _, c := range r.all {
		if !c.HasLease() {
			continue
		}
		invariant.Check(c.hasValidLease() && !(c.Unclaimed() && c.Detaching()), "lease 1: consumer %x has %+v", c.id, c.lease)
		invariant.Check(c.Detaching() || r.WithKey(c.lease.Key) == c, "lease 3: consumer %x shares its key", c.id)
		if c.Unclaimed() {
			first = model.Earlier(first, c.lease.until)
		}
	}
	invariant.Check(first == r.firstExpiry, "lease 2: the first ends at %d, recorded %d", first, r.firstExpiry)
}

func (c *Consumer) hasValidLease() bool {
	l := c.lease
	invalid := func(w withdrawal) bool {
		return w.state < model.TagTimedOut || w.state > model.TagUndone || w.tag > c.lastTag
	}
	return l.Length > 0 && l.renewals <= MaxRenewals && l.keptTag <= c.lastTag && len(l.withdrawn) <= MaxWithdrawals &&
		!slices.ContainsFunc(l.withdrawn, invalid) && (!l.unclaimed || c.limit() == 0 && l.until != 0)
}

// CheckSingleActive tests invariant 14 of a machine.Queue. enabled is its SingleActiveConsumer.
func (r *ConsumerSet) CheckSingleActive(enabled bool) {
	a := &r.single
	if !enabled {
		invariant.Check(*a == singleActive{}, "queue 14: %d changes of the active consumer", a.count)
		return
	}
	active := 0
	for _, c := range r.all {
		invariant.Check(c.standby == (c != a.active), "queue 14: consumer %x is on standby: %v", c.id, c.standby)
		if c == a.active {
			active++
		}
	}
	invariant.Check(r.OnlyActiveHolds(), "queue 14: a consumer on standby holds a message")
	if a.active == nil {
		invariant.Check(r.Candidate() == nil, "queue 14: no consumer is active, and there is a candidate")
		return
	}
	invariant.Check(active == 1 && a.active.Receives() &&
		a.count > 0, "queue 14: consumer %x is active, by change %d", a.active.id, a.count)
}
