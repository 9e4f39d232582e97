package groups

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// order tracks the messages with a GroupID that are ready, unacked or in a backoff, and decides which is delivered next. No message group
// has more messages in flight than the limit, each group is served in order of arrival, and groups take turns.
//
// Each group has one position, which consists of a level and a turn. A group is blocked, and has NoLevel, if none of its messages is ready
// or it has reached a limit (see also rate.go). A paused group with ready messages is blocked too, and has pausedLevel (see
// control.go). Any other group has the level of its first ready message. The next message comes from the highest level, and within it
// from the group that was served longest ago. At each level, the messages without a group take turns like one more group that has no limit.
// Blocked groups are never looked at, so each choice takes logarithmic time in the number of groups.
//
// A group exists while it has messages here. A new group gets the last turn. When no group is left, turns count from the beginning again.
//
// Invariants, tested by Set.Check:
//  1. The groups are those of the ready messages, and of the messages and holds that count against a limit. ready and counted are how many
//     each group has.
//  2. members lists the ready messages, which are the grouped messages of the queue.
//  3. Each group has one position, at its level, and no turn is taken twice.
//  4. A group has no more unacked messages than its limit, unless the limit was lowered.
type order struct {
	byName         map[string]*Group // for lookup only, never walked
	positions      *btree.Tree[groupPosition]
	members        *btree.Tree[member]
	turn           uint64   // the last turn taken
	ungroupedTurns []uint64 // for each level, the turn in which a message without a group was last served
	capacity       int      // the most groups that byName has held
	number         uint64   // of the newest group
	pausedReady    int      // the ready messages of the groups with pausedLevel
	sawExcess      bool     // a group has had more in flight than its limit, an exception to invariant 4; not part of the state
}

// Group is one message group. It is valid while it has a message that is ready or counts against its limit.
type Group struct {
	name    string
	number  uint64 // unique while the group lives; not part of the state
	turn    uint64 // when it was last served, or else when it was created
	level   int    // of its position when that was added; an update of the queue may have moved it since
	ready   int
	counted int
	backlog *groupBacklog // nil unless it has ready messages
}

// NoLevel is the level of a group that is blocked. As a result, it means that there is nothing to serve.
const NoLevel = -1

// pausedLevel is the level of a paused group that has ready messages. It keeps them out of the way of a scan over the other blocked groups.
const pausedLevel = -2

// groupPosition is the place of a group in the order of service.
type groupPosition struct {
	level int
	turn  uint64
	group *Group
}

func byPosition(a, b groupPosition) bool {
	return a.level < b.level || a.level == b.level && a.turn < b.turn
}

// member is a ready message of a group.
type member struct {
	group uint64
	seq   uint64
	level uint8
}

func newOrder(levels int) *order {
	return &order{
		byName: make(map[string]*Group), positions: newPositions(), members: newMembers(),
		ungroupedTurns: make([]uint64, levels),
	}
}

// isEmpty reports whether there is no group, so that priority and arrival alone decide what is next.
func (s *order) isEmpty() bool { return s == nil || btree.Len(s.positions) == 0 }

var (
	newPositions = btree.Maker(func(a, b groupPosition) bool { return byPosition(b, a) }, positionBytes)
	newMembers   = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 3}, member.pack, unpackMember)
)

// positionBytes counts the memory of a message group with its position. groupBytes covers the group and its entry in order.byName.
func positionBytes(s groupPosition) int {
	const groupBytes = 104
	return groupBytes + len(s.group.name)
}

func (m member) pack() (btree.Columns, string) {
	return btree.Columns{m.group, m.seq, uint64(m.level)}, ""
}

func unpackMember(c btree.Columns, _ string) member {
	return member{group: c[0], seq: c[1], level: uint8(c[2])}
}

// Name returns the GroupID.
func (g *Group) Name() string { return g.name }

// IsBlocked reports whether g cannot be served now.
func (g *Group) IsBlocked() bool { return g.level < 0 }

// WaitsOnlyFor reports whether g, which may be nil, is blocked only by its messages in a backoff and that many unacked ones.
func (g *Group) WaitsOnlyFor(unacked int) bool {
	return g != nil && g.ready > 0 && g.level == NoLevel && int(g.backlog.blocking)+unacked == g.counted
}

// MakeTrees allocates what set would otherwise allocate for its first ready message.
func (set *Set) MakeTrees() {
	if set.order == nil {
		set.order = newOrder(set.settings.Priorities)
	}
}

// AddReady counts e as a ready message of a group, and clears e.Counted.
func (set *Set) AddReady(e *backlog.Entry, name string) {
	set.MakeTrees()
	s := set.order
	g := s.byName[name]
	if g == nil {
		s.turn++
		g = s.add(name, s.turn)
	} else {
		set.removePosition(g)
	}
	if e.Counted {
		e.Counted = false
		g.counted--
	}
	g.ready++
	set.backlogs.addReady(g)
	btree.ReplaceOrInsert(s.members, member{g.number, e.Seq, e.Level})
	set.addPosition(g)
}

// add creates a group, which has no position yet.
func (s *order) add(name string, turn uint64) *Group {
	s.number++
	g := &Group{name: name, number: s.number, turn: turn, level: NoLevel}
	s.byName[name] = g
	s.capacity = max(s.capacity, len(s.byName))
	return g
}

// addPosition gives g a position, or removes the group if it has no messages. g must have no position.
func (set *Set) addPosition(g *Group) {
	s := set.order
	if g.ready+g.counted == 0 {
		delete(s.byName, g.name)
		if btree.Len(s.positions) == 0 {
			s.turn = 0
			clear(s.ungroupedTurns)
			if s.capacity > 1000 { // a map never shrinks
				s.byName = make(map[string]*Group)
				s.capacity = 0
			}
		}
		return
	}
	g.level = set.levelUnder(set.settings, g)
	if g.level == pausedLevel {
		s.pausedReady += g.ready
	}
	btree.ReplaceOrInsert(s.positions, groupPosition{g.level, g.turn, g})
}

// removePosition removes the position of g. It must precede any change of g or of its members.
func (set *Set) removePosition(g *Group) {
	s := set.order
	if g.level == pausedLevel { // no update of the queue changes that level
		s.pausedReady -= g.ready
	}
	if _, ok := btree.Delete(s.positions, groupPosition{level: g.level, turn: g.turn}); !ok {
		btree.Delete(s.positions, groupPosition{level: set.levelUnder(set.settings, g), turn: g.turn})
	}
}

// levelUnder returns the level that the position of g has in a queue with the settings d.
func (set *Set) levelUnder(d *model.Settings, g *Group) int {
	switch {
	case g.ready == 0:
		return NoLevel
	case set.controls != nil:
		return set.controlledLevel(d, g)
	case g.counted >= d.GroupLimit() || set.throttled(d, g):
		return NoLevel
	}
	return set.firstLevel(d, g)
}

// firstLevel returns the level of the first ready message of g in a queue with the settings d.
func (set *Set) firstLevel(d *model.Settings, g *Group) int {
	return min(int(set.order.first(g).level), d.Priorities-1)
}

// first returns the first ready message of g, which must have one.
func (s *order) first(g *Group) (m member) {
	btree.AscendGreaterOrEqual(s.members, member{group: g.number}, func(least member) bool {
		m = least
		return false
	})
	return m
}

// First returns the level and the seq of the first ready message of g, which must have one.
func (set *Set) First(g *Group) (level uint8, seq uint64) {
	m := set.order.first(g)
	return m.level, m.seq
}

// Next returns the highest level up to from that can be served, and the group whose turn it is there. level is the highest such level of
// the messages without a group. The group is nil if it is their turn. set must not be empty.
func (set *Set) Next(from, level int) (_ int, g *Group) {
	s := set.order
	top := groupPosition{level: NoLevel}
	btree.DescendLessOrEqual(s.positions, groupPosition{level: from, turn: math.MaxUint64}, func(last groupPosition) bool {
		top = last
		return false
	})
	if top.level < level || top.level == NoLevel {
		return level, nil
	}
	ungrouped := top.level == level
	level = top.level
	btree.AscendGreaterOrEqual(s.positions, groupPosition{level: level}, func(first groupPosition) bool {
		if !ungrouped || first.turn < s.ungroupedTurns[level] {
			g = first.group
		}
		return false
	})
	return level, g
}

// CanServe reports whether some group is not blocked. set must not be empty.
func (set *Set) CanServe() bool {
	top, _ := btree.Max(set.order.positions)
	return top.level > NoLevel
}

// ServeUngrouped gives a turn to the messages without a group at a level.
func (set *Set) ServeUngrouped(level int) {
	s := set.order
	s.turn++
	s.ungroupedTurns[level] = s.turn
}

// Serve gives a turn and a token to g, whose first message e is being delivered. e counts against the limit of g from now on.
func (set *Set) Serve(g *Group, e *backlog.Entry, now model.Instant) {
	set.order.turn++
	set.removePosition(g)
	g.turn = set.order.turn
	if !set.changeOwnBucket(g, model.Rate.Take, now) && set.settings.GroupRate.Deliveries != 0 {
		set.changeBucket(g, set.settings.GroupRate.Take, now)
	}
	set.countInFlight(g, e)
}

// Take is Serve for any ready message e of g that is not delivered. It uses neither a turn nor a token.
func (set *Set) Take(g *Group, e *backlog.Entry) {
	set.removePosition(g)
	set.countInFlight(g, e)
}

// countInFlight counts e, which is no longer ready, against the limit of its group g. g must have no position, and gets one.
func (set *Set) countInFlight(g *Group, e *backlog.Entry) {
	btree.Delete(set.order.members, member{group: g.number, seq: e.Seq})
	g.ready--
	set.backlogs.removeReady(g)
	g.counted++
	e.Counted = true
	set.addPosition(g)
}

// Recount adds n to the count against the limit of g, and updates the position of g.
func (set *Set) Recount(g *Group, n int) {
	set.removePosition(g)
	g.counted += n
	set.addPosition(g)
}

// HasTrees reports whether MakeTrees has been called, as it is for the first ready message.
func (set *Set) HasTrees() bool { return set.order != nil }
