package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// This file walks the state of a machine, and panics if an invariant does not hold. Tests call Check after every command, and so does every
// machine in a build with the tag invariants.

// inspect calls Check after every command while there are at most 1,000 messages and ids. With more, it calls Check less often, so that a
// command pays for checking 100 of them on average.
func (m *Machine) inspect() {
	n := 0
	for _, q := range m.Order {
		n += q.Size() + q.ids.Len() + q.inbox.Len() + q.status.Len() + q.graph().Elements() + q.groups.Controls()
	}
	m.uninspected++
	if n <= 1000 || m.uninspected*100 >= n {
		m.uninspected = 0
		m.Check()
	}
}

// Check panics if an invariant of the machine, or of anything in it, does not hold. It walks over all messages.
func (m *Machine) Check() {
	want := m.Topology.QueueCount()
	switch m.Role {
	case RoleAll:
		want -= m.Topology.TransientCount()
	case RoleMetadata:
		want = 0
	case RoleGroup:
		want = len(m.Queues)
	case RoleQueue:
	}
	invariant.Check(len(m.Order) == want, "machine 1: %d queues, %d in the topology", len(m.Order), want)
	invariant.Check(len(m.Order) == len(m.Queues), "machine 1: %d queues in order, %d by id", len(m.Order), len(m.Queues))
	m.schedules.check(m.Topology)
	m.checkMembers()
	m.Topology.CheckGroups()
	for i, q := range m.Order {
		invariant.Check(m.Queues[q.Def.ID] == q, "machine 1: queue %d is not found by its id", q.Def.ID)
		invariant.Check(i == 0 || m.Order[i-1].Def.ID < q.Def.ID, "machine 1: queue %d is out of order", q.Def.ID)
		_, known := m.Topology.QueueByID(q.Def.ID)
		invariant.Check(known || q.Def.ID <= m.placed, "machine 1: queue %d is not in the topology", q.Def.ID)
		due := q.due()
		invariant.Check(due == 0 || q.timer != 0 && q.timer <= due, "machine 2: queue %d due at %d, timer %d", q.Def.ID, due, q.timer)
		invariant.Check(q.timer == 0 || btree.Has(m.timers, timer{q.timer, q.Def.ID}), "machine 2: timer of queue %d is not set", q.Def.ID)
		for _, c := range q.consumers.All() {
			known := m.mayAttach(c.ID()) || c.Unclaimed() || c.Detaching() && (m.Shared || c.HasLease())
			invariant.Check(known, "machine 3: consumer %x in session %d", c.ID(), m.session)
		}
		m.checkMemory(q)
		invariant.Check(q.now <= m.Now, "queue 4: queue %d is ahead of its machine", q.Def.ID)
		q.check(m.updatedHere(q))
		q.checkStatus(m.updatedHere(q))
		q.checkRate(m.Now)
		q.checkFlows()
		q.checkLifetime(!m.Role.Declares(), m.Now)
	}
}

// walkFrom computes the result of waitingFrom by scanning the whole backlog.
func (q *Queue) walkFrom(first uint64) (n int64) {
	count := func(e Entry) {
		if q.number(e) >= first {
			n++
		}
	}
	q.ready.Each(func(e Entry) bool { count(e); return true })
	btree.Ascend(q.delayed, func(d delayed) bool { count(d.Entry); return true })
	return n
}

func (m *Machine) checkMemory(q *Queue) {
	listed := 0
	for _, o := range m.memory.stale {
		if o == q {
			listed++
		}
	}
	invariant.Check(listed == 1 == q.memory.stale && listed <= 1, "machine 4: queue %d is listed %d times", q.Def.ID, listed)
	if w := q.MemoryUsage(); !q.memory.stale {
		invariant.Check(q.memory.usage == w, "machine 4: queue %d takes %+v, not %+v", q.Def.ID, w, q.memory.usage)
	}
}

func (g *schedules) check(t *topology.Topology) {
	invariant.Check(len(g.all) == t.ScheduleCount(),
		"schedules 1: %d schedules, %d in the topology", len(g.all), t.ScheduleCount())
	next := model.Instant(0)
	for i, a := range g.all {
		s, ok := t.Schedule(a.Name)
		invariant.Check(ok && s.ID == a.ID, "schedules 1: schedule %d is not in the topology", a.ID)
		invariant.Check(i == 0 || g.all[i-1].ID < a.ID, "schedules 1: schedule %d is out of order", a.ID)
		if at := a.Due - a.Wall(g.offset); !a.Asked && a.Due != model.Never && (next == 0 || at < next) {
			next = at
		}
		invariant.Check(a.Due != 0 && !a.Back || a.Asked && a.Back == (a.Last > a.Since), "schedules 3: schedule %d is forgotten", a.ID)
		invariant.Check(a.Due == 0 || a.Last < a.Due, "schedules 4: schedule %d fired at %d, is due at %d", a.ID, a.Last, a.Due)
		invariant.Check((a.Last != 0) == (a.Fired+a.Unroutable > 0), "schedules 5: schedule %d fired at %d, not counted", a.ID, a.Last)
	}
	invariant.Check(g.next == next, "schedules 2: next is %d, should be %d", g.next, next)
}

func (q *Queue) checkRate(now model.Instant) {
	r, b := q.Def.Rate, q.throttle.bucket
	if r.Deliveries == 0 {
		invariant.Check(b == model.TokenBucket{}, "queue 15: a bucket without a rate: %+v", b)
		return
	}
	whole, fraction := r.Span(1)
	if fraction > 0 {
		whole++
	}
	invariant.Check(int(b.Fraction) < r.Deliveries, "queue 15: %d parts of a nanosecond, want less than %d", b.Fraction, r.Deliveries)
	invariant.Check(r.OpensAt(b) <= now+whole, "queue 15: held back until %d, now is %d, a delivery takes %d", r.OpensAt(b), now, whole)
}

// checkExpiry tests invariants 6, 7, 8 and 18 of a queue. once has the seqs of all its messages, and optionals is how many of them have
// optional attributes.
func (q *Queue) checkExpiry(once map[uint64]bool, optionals int) {
	invariant.Check(len(q.noWaits) == 0, "queue 8: %d messages that must not wait do", len(q.noWaits))
	invariant.Check(btree.Len(q.optionals) == optionals, "queue 6: %d optional attributes, %d messages have some", btree.Len(q.optionals),
		optionals)
	tailed, timed := 0, 0
	for x := range btree.All(q.optionals) {
		invariant.Check(once[x.seq], "queue 6: optional attributes of message %d, which is gone", x.seq)
		timed += int(bit(x.timed))
		if x.number != 0 {
			tailed++
			invariant.Check(x.number < x.seq && !once[x.number], "queue 18: message %d has the number %d", x.seq, x.number)
			invariant.Check(q.seqOf(x.number) == x.seq, "queue 19: message %d is not found by its number", x.seq)
			once[x.number] = true
			id, ok := q.ids.At(x.number)
			invariant.Check(!ok || !q.dedup().FindsMessages() || id.CurrentSeq == x.seq,
				"queue 18: message %d is at %d for its id", x.seq, id.CurrentSeq)
		}
	}
	invariant.Check(timed == q.timed, "queue 6: %d messages wait for a time of day, counted %d", timed, q.timed)
	invariant.Check(tailed == q.renumbered, "queue 18: %d messages have another number, counted %d", tailed, q.renumbered)
	invariant.Check(tailed == btree.Len(q.numbers), "queue 19: %d numbers, want %d", btree.Len(q.numbers), tailed)
	listed := 0
	list := func(e Entry) bool {
		if x := (expiring{q.expiry(e), e.Seq, e.Level}); x.at != 0 {
			listed++
			invariant.Check(q.expiring != nil, "queue 7: message %d is not listed", e.Seq)
			is, _ := btree.Get(q.expiring, x)
			invariant.Check(is == x, "queue 7: message %d is listed as %+v, not %+v", e.Seq, is, x)
		}
		return true
	}
	q.ready.Requeued(list)
	q.ready.Grouped(list)
	invariant.Check(listed == btree.Len(q.expiring), "queue 7: %d listed, %d expire", btree.Len(q.expiring), listed)
	if next, ok := q.nextExpiry(); ok && next.at <= q.horizon() {
		invariant.Check(q.timer != 0 && q.timer <= q.now, "queue 8: message %d expired at %d, now is %d", next.seq, next.at, q.now)
	}
}

func (q *Queue) check(updated bool) {
	held := uint64(q.Size())
	gone := q.Count.Acked + q.Count.Discarded + q.Count.Moved + q.Count.Purged + q.Count.Cancelled + q.Count.Replayed
	invariant.Check(q.Count.Enqueued == held+gone, "queue 1: %d arrived, %d held, %d gone", q.Count.Enqueued, held, gone)
	bytes := q.ready.Bytes() + q.ledger.Bytes() + q.delayedBytes + q.dyingBytes
	invariant.Check(q.bytesIn == uint64(bytes)+q.bytesGone, "queue 1: %d bytes arrived, %d held, %d gone",
		q.bytesIn, bytes, q.bytesGone)
	invariant.Check(q.Count.Dead == q.Count.Discarded+q.Count.Moved+uint64(btree.Len(q.dying)), "queue 1: the dead letters do not add up")
	waits := (q.Def.Rate.Deliveries != 0 || q.share > 0) && q.timer != 0 && q.timer <= q.now // a tick is due, and will deliver
	invariant.Check(!q.servable() || q.deliveryBlocked() || q.consumers.Next() == nil || q.consumers.Next().Busy() ||
		waits || q.challenger() != nil, "queue 3: %d ready while a consumer has room",
		q.ready.Len())
	q.checkEarlierTTLs()
	q.checkDoomed()
	q.checkCopies()
	q.checkRanks()

	seen := make(map[uint64]bool, q.Size())
	optionals, errors, extras := 0, 0, 0
	alive := make(map[uint64]bool)
	fresh, freshBytes := int64(0), int64(0)
	var withJournal journalTally
	once := func(e Entry, dead bool) {
		withJournal.add(q, &e)
		alive[q.number(e)] = !dead
		errors += int(bit(q.lastError(&e) != ""))
		extras += int(bit(!q.extraOf(&e).isEmpty()))
		if e.HasOptional {
			optionals++
		}
		if e.Deliveries == 0 && !dead && !q.started(&e) {
			fresh++
			freshBytes += int64(e.Size)
		}
		invariant.Check(!seen[e.Seq], "queue 1: message %d is in two accounts", e.Seq)
		seen[e.Seq] = true
		invariant.Check(e.Seq < q.NextSeq, "queue 1: message %d never arrived", e.Seq)
		invariant.Check(e.Failures <= e.Deliveries, "queue 5: message %d failed %d times in %d deliveries", e.Seq, e.Failures, e.Deliveries)
		if limit := q.maxRetries(&e); !dead && limit != model.NoLimit && !updated && !q.Def.Dedup.OnDuplicate.Replaces() {
			invariant.Check(e.Failures <= uint32(max(limit, 0)), "queue 5: message %d lives after %d failures", e.Seq, e.Failures)
		}
	}
	q.ready.Check(once)
	q.ledger.Check(&q.consumers)
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			once(dv.Entry, false)
		}
	}
	q.consumers.Check()
	bytes, pausing, retrying := int64(0), 0, 0
	for d := range btree.All(q.delayed) {
		once(d.Entry, false)
		bytes += int64(d.Size)
		pausing += int(bit(d.Deliveries > 0))
		retrying += int(bit(q.isRetrying(&d.Entry)))
		invariant.Check(d.Deliveries == 0 || q.delayOf(d.Seq) == d.at, "queue 19: message %d is not found in its pause", d.Seq)
	}
	invariant.Check(pausing == btree.Len(q.backoffs), "queue 19: %d messages pause, %d are listed", pausing, btree.Len(q.backoffs))
	for b := range btree.All(q.resting.index) {
		invariant.Check(q.delayOf(b.seq) == b.at, "queue 19: the resting message %d has another due time", b.seq)
	}
	invariant.Check(retrying == q.retrying, "queue 1: %d messages are retrying, %d are counted", retrying, q.retrying)
	invariant.Check(bytes == q.delayedBytes, "queue 1: delayed bytes")
	bytes = 0
	for d := range btree.All(q.dying) {
		once(d.Entry, true)
		bytes += int64(d.Size)
	}
	invariant.Check(bytes == q.dyingBytes, "queue 1: dying bytes")
	q.checkExpiry(seen, optionals)
	q.checkIDs(alive)
	q.checkErrors(errors)
	q.checkCrashes()
	q.checkRecords()
	q.checkExtras(extras)
	q.checkOverheads(alive)
	q.checkJournals(withJournal)
	invariant.Check(updated || q.Def.Concurrency == 0 || q.ledger.Len() <= q.Def.Concurrency, "queue 2: %d unacked in all", q.ledger.Len())
	q.checkGroups(updated)
	q.checkLimits(fresh, freshBytes, updated)
	q.consumers.CheckSingleActive(q.Def.SingleActiveConsumer)
}

// checkIDs tests the invariants of the ids that q remembers. alive has an entry for the number of each message, which is false if the
// message is dying.
func (q *Queue) checkIDs(alive map[uint64]bool) {
	q.ids.Check()
	q.inbox.Check()
	d, most := q.dedup(), q.inboxMemory().MaxIDs
	invariant.Check(q.inbox.Len() <= most, "queue 9: %d ids in the inbox, the limit is %d", q.inbox.Len(), most)
	invariant.Check(q.ids.Len() <= d.MaxIDs, "queue 9: %d ids, the limit is %d", q.ids.Len(), d.MaxIDs)
	if d.EndsWithMessage() {
		for id := range q.ids.All {
			invariant.Check(alive[id.Number], "queue 10: an id of message %d, which is done", id.Number)
		}
	}
	if d.FindsMessages() {
		for m := range btree.All(q.delayed) {
			id, ok := q.ids.At(q.number(m.Entry))
			invariant.Check(!ok || id.ReadyAt == m.at, "queue 11: message %d is ready at %d, its id says %d", m.Seq, m.at, id.ReadyAt)
		}
	}
}

// checkFlows tests the invariants of package flowgraph, and that q is in the agenda if its flows have work.
func (q *Queue) checkFlows() {
	if q.flows == nil {
		return
	}
	invariant.Check(q.flowsListed || !q.flows.Busy(), "flows: queue %d has work, and is not listed", q.Def.ID)
	q.flows.Check(func(number uint64) bool {
		p, _, ok := q.Locate(model.Position{Seq: number})
		return ok && p.State != model.StateDying
	})
	q.flows.CheckLetters(func(number uint64) bool {
		_, _, ok := q.Locate(model.Position{Seq: number})
		return ok
	})
	for id, tag := range q.flows.Handlers {
		invariant.Check(len(q.groups.HoldsBetween(id, tag, tag)) == 1, "flows: the handler of delivery %d has no hold", tag)
	}
}

// checkGroups tests which messages count against their groups, and has the groups checked against the messages.
func (q *Queue) checkGroups(updated bool) {
	var all groups.Messages
	add := func(list *[]groups.Message, e Entry, counts bool) {
		name := q.optionalOf(e).group
		invariant.Check(e.Counted == (counts && name != ""), "groups 1: message %d counts in %q: %v", e.Seq, name, e.Counted)
		if name != "" && !q.isSuspended(&e) {
			*list = append(*list, groups.Message{Entry: e, Group: name})
		}
	}
	for e := range q.ready.Grouped {
		all.Ready = append(all.Ready, groups.Message{Entry: e, Group: q.optionalOf(e).group})
	}
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			add(&all.Unacked, dv.Entry, true)
		}
	}
	for d := range btree.All(q.delayed) {
		add(&all.Delayed, d.Entry, q.backoffHoldsGroup(&d.Entry))
	}
	q.groups.Check(all, updated)
	invariant.Check(q.holdsHaveConsumers(), "queue 21: a hold without its consumer")
}
