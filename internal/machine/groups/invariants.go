package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Message is a message with a GroupID.
type Message struct {
	backlog.Entry
	Group string
}

// Messages lists all messages of a queue that have a GroupID, except suspended jobs and dying messages.
type Messages struct{ Ready, Unacked, Delayed []Message }

// Check panics unless set agrees with all, and its invariants hold. updated says that the limits of the queue may have been lowered.
func (set *Set) Check(all Messages, updated bool) {
	set.checkBuckets()
	set.checkControls(all)
	set.checkHolds()
	set.checkOrder(all, updated)
	set.checkBacklogs(all)
}

func (set *Set) checkOrder(all Messages, updated bool) {
	type tally struct{ ready, counted, delivered int }
	want := make(map[string]tally)
	members := 0
	for _, e := range all.Ready {
		name := e.Group
		c := want[name]
		c.ready++
		want[name] = c
		members++
		g := set.Find(name)
		invariant.Check(name != "" && g != nil && !e.Counted, "groups 1: message %d is ready in %q", e.Seq, name)
		is, _ := btree.Get(set.order.members, member{group: g.number, seq: e.Seq})
		invariant.Check(is == member{g.number, e.Seq, e.Level}, "groups 2: message %d is no member", e.Seq)
	}
	for _, e := range all.Unacked {
		c := want[e.Group]
		want[e.Group] = tally{c.ready, c.counted + 1, c.delivered + 1}
	}
	for _, e := range all.Delayed {
		if c := want[e.Group]; e.Counted {
			want[e.Group] = tally{c.ready, c.counted + 1, c.delivered}
		}
	}
	for h := range set.holds.all {
		if c := want[h.Group]; h.Group != "" {
			want[h.Group] = tally{c.ready, c.counted + 1, c.delivered + 1}
		}
	}
	if set.order.isEmpty() {
		s := set.order
		invariant.Check(len(want) == 0, "groups 1: %d groups, none known", len(want))
		invariant.Check(s == nil || len(s.byName) == 0 && btree.Len(s.members) == 0 && s.turn == 0,
			"groups 3: something is left of no groups")
		return
	}
	s := set.order
	invariant.Check(len(s.ungroupedTurns) == set.settings.Priorities, "groups 3: %d levels of turns", len(s.ungroupedTurns))
	invariant.Check(btree.Len(s.members) == members, "groups 2: %d members, %d ready", btree.Len(s.members), members)
	invariant.Check(len(s.byName) == len(want) && btree.Len(s.positions) == len(want), "groups 1: %d, %d positions, %d known",
		len(want), btree.Len(s.positions), len(s.byName))
	turns := make(map[uint64]bool)
	for _, turn := range s.ungroupedTurns {
		invariant.Check(turn == 0 || !turns[turn] && turn <= s.turn, "groups 3: turn %d of no group", turn)
		turns[turn] = true
	}
	for at := range btree.All(s.positions) {
		g := at.group
		c := want[g.name]
		invariant.Check(s.byName[g.name] == g, "groups 1: group %q is another", g.name)
		invariant.Check(c.ready == g.ready && c.counted == g.counted, "groups 1: group %q has %d ready and %d counted, not %d and %d",
			g.name, c.ready, c.counted, g.ready, g.counted)
		own := set.controls.of(g.name)
		limit, throttled := own.limits.ConcurrencyIn(set.settings), own.closed
		if own.limits.Rate.Deliveries == 0 {
			throttled = set.throttled(set.settings, g)
		}
		invariant.Check(c.delivered <= limit || updated || s.sawExcess, "groups 4: group %q has %d unacked", g.name, c.delivered)
		level := NoLevel
		if g.ready > 0 && own.paused {
			level = pausedLevel
		} else if g.ready > 0 && g.counted < limit && !throttled {
			level = int(s.first(g).level)
		}
		invariant.Check(at.level == level && at.turn == g.turn, "groups 3: group %q at level %d, want %d",
			g.name, at.level, level)
		invariant.Check(g.turn > 0 && g.turn <= s.turn && !turns[g.turn], "groups 3: turn %d of group %q", g.turn, g.name)
		turns[g.turn] = true
	}
}

// checkBacklogs counts the backlog of each message group, and compares that with set.backlogs.
func (set *Set) checkBacklogs(all Messages) {
	type tally struct{ ready, delayed, blocking int }
	want, retries := make(map[string]tally), 0
	s := set.backlogs
	if s == nil {
		s = new(groupBacklogs)
	}
	for _, e := range all.Ready {
		name := e.Group
		c := want[name]
		c.ready++
		want[name] = c
	}
	for _, d := range all.Delayed {
		name := d.Group
		c := want[name]
		want[name] = tally{c.ready, c.delayed + 1, c.blocking + int(wire.Bit(d.Counted))}
		if d.Deliveries > 0 {
			retries++
			invariant.Check(btree.Has(s.retries, groupRetry{name, d.Seq}), "backlogs 4: message %d is not listed", d.Seq)
		}
	}
	invariant.Check(retries == btree.Len(s.retries), "backlogs 4: %d listed, %d in a backoff", btree.Len(s.retries), retries)
	listed, withDelayed := 0, 0
	for b := range s.all {
		is := tally{b.size() - int(b.delayed), int(b.delayed), int(b.blocking)}
		invariant.Check(is == want[b.name] && b.size() > 0, "backlogs 1: group %q has %+v, not %+v", b.name, want[b.name], is)
		invariant.Check(b.next.prev == b && b.next.rank == b.rank, "backlogs 1: the ring is broken behind group %q", b.name)
		invariant.Check(set.backlogOf(b.name) == b && (s.withDelayed[b.name] == b) == (b.delayed > 0), "backlogs 3: group %q", b.name)
		listed++
		withDelayed += int(wire.Bit(b.delayed > 0))
	}
	invariant.Check(listed == len(want) && listed == s.groups, "backlogs 1: %d groups, %d listed, %d counted", len(want), listed, s.groups)
	invariant.Check(withDelayed == len(s.withDelayed), "backlogs 3: %d with delayed messages, not %d", withDelayed, len(s.withDelayed))
	if !set.order.isEmpty() {
		for at := range btree.All(set.order.positions) {
			invariant.Check((at.group.backlog != nil) == (at.group.ready > 0), "backlogs 3: group %q", at.group.name)
		}
	}
	s.checkRanks()
}

func (s *groupBacklogs) checkRanks() {
	n := 0
	var last *rank
	for r := s.smallest; r != nil; r = r.larger {
		invariant.Check(r.smaller == last && (last == nil || last.size < r.size) && r.first.rank == r, "backlogs 2: rank %d", r.size)
		last = r
		n++
	}
	invariant.Check(last == s.largest && n == s.ranks, "backlogs 2: %d ranks, %d counted", n, s.ranks)
}

func (set *Set) checkBuckets() {
	s := set.buckets
	if s == nil {
		return
	}
	invariant.Check(set.settings.GroupRate.Deliveries != 0 && btree.Len(s.byName) > 0,
		"buckets 1: %d with %+v", btree.Len(s.byName), set.settings.GroupRate)
	invariant.Check(btree.Len(s.byName) == btree.Len(s.byNext),
		"buckets 2: %d by name, %d by time", btree.Len(s.byName), btree.Len(s.byNext))
	for b := range btree.All(s.byName) {
		same, _ := btree.Get(s.byNext, b)
		invariant.Check(same == b && b.next == nextOf(set.settings.GroupRate, b), "buckets 2: %+v, by time %+v", b, same)
	}
}

func (set *Set) checkControls(all Messages) {
	closed, paused, pausedReady := 0, 0, 0
	if s := set.controls; s != nil {
		invariant.Check(s.len() > 0 && s.len() <= model.MaxConfiguredGroups, "controls 1: %d groups", s.len())
		for c := range btree.All(s.byName) {
			invariant.Check(c.valid(), "controls 1: %+v", c)
			invariant.Check(!c.closed || btree.Has(s.openings, c.opening()), "controls 2: %+v is not listed", c)
			closed += int(wire.Bit(c.closed))
			paused += int(wire.Bit(c.paused))
		}
		invariant.Check(closed == btree.Len(s.openings), "controls 2: %d closed, %d listed", closed, btree.Len(s.openings))
		invariant.Check(paused == s.paused, "controls 2: %d paused, %d counted", paused, s.paused)
	}
	for _, e := range all.Ready {
		pausedReady += int(wire.Bit(set.IsPaused(e.Group)))
	}
	invariant.Check(pausedReady == set.PausedReady(), "controls 3: %d messages are paused, %d counted", pausedReady, set.PausedReady())
}

// checkHolds tests invariant 21 of a queue.
func (set *Set) checkHolds() {
	invariant.Check(set.holds == nil || set.holds.len() > 0 && set.holds.len() == btree.Len(set.holds.byEnd),
		"queue 21: %d holds", set.holds.len())
	for h := range set.holds.all {
		invariant.Check((h.Group == "" || set.Find(h.Group) != nil) && btree.Has(set.holds.byEnd, h), "queue 21: hold %+v", h)
	}
}
