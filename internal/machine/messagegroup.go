package machine

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// groups tracks the messages with a GroupID that are ready, unacked or in a backoff, and decides which is delivered next. No message group
// has more messages in flight than the limit, each group is served in order of arrival, and groups take turns.
//
// Each group has one position, which consists of a level and a turn. A group is blocked, and has noLevel, if none of its messages is ready
// or it has reached a limit (see also grouprate.go). A paused group with ready messages is blocked too, and has pausedLevel (see
// groupcontrol.go). Any other group has the level of its first ready message. The next message comes from the highest level, and within it
// from the group that was served longest ago. At each level, the messages without a group take turns like one more group that has no limit.
// Blocked groups are never looked at, so each choice takes logarithmic time in the number of groups.
//
// A group exists while it has messages here. A new group gets the last turn. When no group is left, turns count from the beginning again.
//
// Invariants, tested by checkGroups:
//  1. The groups are those of the ready messages, and of the messages and holds that count against a limit. ready and counted are how many
//     each group has.
//  2. members lists the ready messages, which are the grouped messages of Queue.ready.
//  3. Each group has one position, at its level, and no turn is taken twice.
//  4. A group has no more unacked messages than its limit, unless the limit was lowered.
type groups struct {
	byName         map[string]*group // for lookup only, never walked
	positions      *btree.Tree[groupPosition]
	members        *btree.Tree[member]
	turn           uint64   // the last turn taken
	ungroupedTurns []uint64 // for each level, the turn in which a message without a group was last served
	capacity       int      // the most groups that byName has held
	number         uint64   // of the newest group
	pausedReady    int      // the ready messages of the groups with pausedLevel
	sawExcess      bool     // a group has had more in flight than its limit, an exception to invariant 4; not part of the state
}

type group struct {
	name    string
	number  uint64 // unique while the group lives; not part of the state
	turn    uint64 // when it was last served, or else when it was created
	level   int    // of its position when that was added; an update of the queue may have moved it since
	ready   int
	counted int
	backlog *groupBacklog // nil unless it has ready messages
}

// noLevel is the level of a group that is blocked. As a result, it means that there is nothing to serve.
const noLevel = -1

// pausedLevel is the level of a paused group that has ready messages. It keeps them out of the way of a scan over the other blocked groups.
const pausedLevel = -2

// groupPosition is the place of a group in the order of service.
type groupPosition struct {
	level int
	turn  uint64
	group *group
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

func newGroups(levels int) *groups {
	return &groups{
		byName: make(map[string]*group), positions: newPositions(), members: newMembers(),
		ungroupedTurns: make([]uint64, levels),
	}
}

// isEmpty reports whether there is no group, so that priority and arrival alone decide what is next.
func (s *groups) isEmpty() bool { return s == nil || btree.Len(s.positions) == 0 }

// groupName returns b as a string. If that group has messages, it returns their string, so that all share the memory.
func (q *Queue) groupName(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	if q.groups != nil {
		if g := q.groups.byName[string(b)]; g != nil {
			return g.name
		}
	}
	if q.backlogs != nil {
		if waiting := q.backlogs.withDelayed[string(b)]; waiting != nil {
			return waiting.name
		}
	}
	return string(b)
}

// groupOf returns the group of e; nil if it has none.
func (q *Queue) groupOf(e Entry) *group {
	if !e.HasOptional || q.groups == nil {
		return nil
	}
	return q.groups.byName[q.optionalOf(e).group]
}

// insertGrouped makes a message with a group ready.
func (q *Queue) insertGrouped(e Entry, name string) {
	if q.groups == nil {
		q.groups = newGroups(q.Def.Priorities)
	}
	s := q.groups
	g := s.byName[name]
	if g == nil {
		s.turn++
		g = s.add(name, s.turn)
	} else {
		q.removePosition(g)
	}
	if e.Counted {
		e.Counted = false
		g.counted--
	}
	g.ready++
	q.backlogs.addReady(g)
	btree.ReplaceOrInsert(s.members, member{g.number, e.Seq, e.Level})
	q.ready.InsertGrouped(e)
	q.addPosition(g)
}

// add creates a group, which has no position yet.
func (s *groups) add(name string, turn uint64) *group {
	s.number++
	g := &group{name: name, number: s.number, turn: turn, level: noLevel}
	s.byName[name] = g
	s.capacity = max(s.capacity, len(s.byName))
	return g
}

// addPosition gives g a position, or removes the group if it has no messages. g must have no position.
func (q *Queue) addPosition(g *group) {
	s := q.groups
	if g.ready+g.counted == 0 {
		delete(s.byName, g.name)
		if btree.Len(s.positions) == 0 {
			s.turn = 0
			clear(s.ungroupedTurns)
			if s.capacity > 1000 { // a map never shrinks
				s.byName = make(map[string]*group)
				s.capacity = 0
			}
		}
		return
	}
	g.level = q.levelUnder(&q.Def.Settings, g)
	if g.level == pausedLevel {
		s.pausedReady += g.ready
	}
	btree.ReplaceOrInsert(s.positions, groupPosition{g.level, g.turn, g})
}

// removePosition removes the position of g. It must precede any change of g or of its members.
func (q *Queue) removePosition(g *group) {
	s := q.groups
	if g.level == pausedLevel { // no update of the queue changes that level
		s.pausedReady -= g.ready
	}
	if _, ok := btree.Delete(s.positions, groupPosition{level: g.level, turn: g.turn}); !ok {
		btree.Delete(s.positions, groupPosition{level: q.levelUnder(&q.Def.Settings, g), turn: g.turn})
	}
}

// levelUnder returns the level that the position of g has in a queue with the settings d.
func (q *Queue) levelUnder(d *model.Settings, g *group) int {
	switch {
	case g.ready == 0:
		return noLevel
	case q.controls != nil:
		return q.controlledLevel(d, g)
	case g.counted >= d.GroupLimit() || q.throttled(d, g):
		return noLevel
	}
	return q.firstLevel(d, g)
}

// firstLevel returns the level of the first ready message of g in a queue with the settings d.
func (q *Queue) firstLevel(d *model.Settings, g *group) int {
	return min(int(q.groups.first(g).level), d.Priorities-1)
}

// first returns the first ready message of g, which must have one.
func (s *groups) first(g *group) (m member) {
	btree.AscendGreaterOrEqual(s.members, member{group: g.number}, func(least member) bool {
		m = least
		return false
	})
	return m
}

// next returns the level to serve at a given time, and the group whose turn it is at that level. g is nil for the messages without a group.
// The level is noLevel if nothing can be served.
func (q *Queue) next(at model.Instant) (level int, g *group) {
	if q.Def.QuorumPriorities {
		return q.quorumNext()
	}
	if q.Def.Fairness == (model.Fairness{}) {
		return q.nextFrom(model.MaxPriorities - 1)
	}
	return q.fairNext(at)
}

// nextFrom is next by strict priority, among the levels up to from.
func (q *Queue) nextFrom(from int) (level int, g *group) {
	level = q.ready.UngroupedFrom(from)
	if q.groups.isEmpty() {
		return level, nil
	}
	s := q.groups
	top := groupPosition{level: noLevel}
	btree.DescendLessOrEqual(s.positions, groupPosition{level: from, turn: math.MaxUint64}, func(last groupPosition) bool {
		top = last
		return false
	})
	if top.level < level || top.level == noLevel {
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

// servable reports whether popReady has a message to return. It has none if all ready messages belong to blocked message groups.
func (q *Queue) servable() bool {
	if q.ready.Len() == 0 || q.groups.isEmpty() {
		return q.ready.Len() > 0
	}
	top, _ := btree.Max(q.groups.positions)
	return top.level > noLevel || q.ready.Ungrouped() > 0
}

// popNext removes the next message to serve, in a queue that has groups. If the message has a group, it counts against the group's limit
// from now on.
func (q *Queue) popNext(e *Entry) {
	level, g := q.next(q.now)
	s := q.groups
	s.turn++
	if g == nil {
		s.ungroupedTurns[level] = s.turn
		q.ready.PopOf(level, e)
		return
	}
	m := s.first(g)
	*e, _ = q.ready.RemoveGrouped(m.level, m.seq)
	q.removePosition(g)
	g.turn = s.turn
	if !q.changeOwnBucket(g, model.Rate.Take) && q.Def.GroupRate.Deliveries != 0 {
		q.changeBucket(g, q.Def.GroupRate.Take)
	}
	q.countInFlight(g, e)
}

// countInFlight counts e, which is no longer ready, against the limit of its group g. g must have no position, and gets one.
func (q *Queue) countInFlight(g *group, e *Entry) {
	btree.Delete(q.groups.members, member{group: g.number, seq: e.Seq})
	g.ready--
	q.backlogs.removeReady(g)
	g.counted++
	e.Counted = true
	q.addPosition(g)
}

// Head returns the message that would be served next at a given time. If all groups are blocked, it ignores that. It returns false if no
// message is ready, or only those of paused groups.
func (q *Queue) Head(at model.Instant) (Entry, bool) {
	if q.ready.Len() == q.pausedReady() {
		return Entry{}, false
	}
	level, g := q.next(at)
	switch {
	case g != nil:
		m := q.groups.first(g)
		return q.ready.Find(m.level, m.seq)
	case level == noLevel:
		return q.ready.FirstGrouped(), true
	}
	return q.ready.FirstOf(level), true
}

// uncount stops counting e against the limit of its group, so that the group's next message can be delivered.
func (q *Queue) uncount(e *Entry) {
	if !e.Counted {
		return
	}
	e.Counted = false
	q.recount(q.groupOf(*e), -1)
}

// recount adds n to the count against the limit of g, and updates the position of g.
func (q *Queue) recount(g *group, n int) {
	q.removePosition(g)
	g.counted += n
	q.addPosition(g)
}

// head appends what precedes the groups in a snapshot: their number and, if there are any, the last turn and ungroupedTurns.
func (s *groups) head(dst []byte) []byte {
	if s.isEmpty() {
		return wire.AppendUvarint(dst, 0)
	}
	dst = wire.AppendUvarint(dst, uint64(btree.Len(s.positions)))
	dst = wire.AppendUvarint(dst, s.turn)
	for _, turn := range s.ungroupedTurns {
		dst = wire.AppendUvarint(dst, turn)
	}
	return dst
}

// decodeGroups reads the groups of a snapshot, and returns them in the order in which they were written. Their messages come later, and
// restorePositions checks that both agree.
func (q *Queue) decodeGroups(r *wire.Reader) (restored []*group) {
	n := r.Count(2)
	if n == 0 {
		return nil
	}
	s := newGroups(q.Def.Priorities)
	q.groups = s
	s.turn = r.Uvarint()
	taken := make(map[uint64]bool)
	turn := func(least uint64) uint64 {
		t := r.Uvarint()
		if t < least || t > s.turn || t > 0 && taken[t] {
			r.Fail()
		}
		taken[t] = true
		return t
	}
	for l := range s.ungroupedTurns {
		s.ungroupedTurns[l] = turn(0)
	}
	for range n {
		turn, name := turn(1), r.String()
		if name == "" || s.byName[name] != nil || r.Err() != nil {
			r.Fail()
			return nil
		}
		g := s.add(name, turn)
		btree.ReplaceOrInsert(s.positions, groupPosition{noLevel, turn, g})
		restored = append(restored, g)
	}
	return restored
}

// restoreCount counts a message from a snapshot against its group, if it has one. It returns false if that group does not exist.
func (q *Queue) restoreCount(e *Entry) bool {
	if q.optionalOf(*e).group == "" {
		return true
	}
	g := q.groupOf(*e)
	if g == nil {
		return false
	}
	e.Counted = true
	g.counted++
	return true
}

// restorePositions gives positions to the groups from a snapshot. It reports whether they are exactly the groups of the messages, and were
// written in the order of their positions.
func (q *Queue) restorePositions(restored []*group) bool {
	if len(restored) == 0 {
		return q.groups.isEmpty()
	}
	s := q.groups
	if len(s.byName) != len(restored) {
		return false // a message has another group
	}
	btree.Clear(s.positions)
	for _, g := range restored {
		if g.ready+g.counted == 0 {
			return false
		}
		last, ok := btree.Max(s.positions)
		q.addPosition(g)
		q.noteExcess(g)
		if at := (groupPosition{g.level, g.turn, g}); ok && !byPosition(last, at) {
			return false
		}
	}
	return btree.Len(s.positions) == len(restored)
}
