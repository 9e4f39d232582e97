package layout

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// Slot is a replica of a group on one node.
type Slot struct {
	Node       uint64 `json:",omitempty"`
	Generation uint64 `json:",omitempty"` // the member's generation when it got the slot
	Replica    uint64 `json:",omitempty"` // 0 stands for the id that the member had in all groups before the cluster was rebalanced
}

// issuedMark is a bit in the upper half of every replica id that this package issues. No generation of a member has that bit.
const issuedMark = 1 << 30

func replicaID(node, version uint64) uint64 { return node ^ (issuedMark|version)<<32 }

// IssuedAt returns the version of its group at which a node's replica got its id: 1 for a founder. It is 0 for an id from before the
// cluster was rebalanced.
func IssuedAt(node, replica uint64) uint64 {
	if upper := (replica ^ node) >> 32; upper/issuedMark == 1 {
		return upper - issuedMark
	}
	return 0
}

// Is reports whether a replica of the group is this slot.
func (s Slot) Is(replica uint64) bool {
	m := membership.Member{Node: s.Node}
	if s.Replica != 0 {
		return replica == s.Replica
	}
	return s.Node != 0 && m.Owns(replica) && m.GenerationOf(replica) == s.Generation
}

// Live reports whether the data of the slot may still exist.
func (s Slot) Live(t *membership.Table) bool {
	m, ok := t.Member(s.Node)
	return ok && m.Generation == s.Generation
}

// Move is a change of the slots of a group that is under way.
type Move struct {
	From      Slot `json:",omitzero"` // no Node: the group gains a slot
	To        Slot // no Node: it loses one. To.Replica is set even then, since the removal of that id aborts the move
	Reason    placement.Reason
	Since     int64 // Unix milliseconds
	Cancelled bool  `json:",omitempty"`
}

// Group is the layout of one Raft group. It is never modified.
type Group struct {
	ID       uint64
	Version  uint64
	Founders map[uint64]string `json:",omitempty"` // the names of its first replicas; nil if it predates the layout
	Slots    []Slot            `json:"Seats"`      // the voters, apart from what Move has changed so far; by ascending node
	Move     *Move             `json:",omitempty"`
	MovedAt  int64             `json:",omitempty"` // when the last move ended, in Unix milliseconds
	Revival  *Revival          `json:",omitempty"` // the last one
}

// SlotOf returns the slot that a node has or is getting.
func (g *Group) SlotOf(node, generation uint64) (Slot, bool) {
	for _, s := range g.Occupied() {
		if s.Node == node && s.Generation == generation {
			return s, true
		}
	}
	return Slot{}, false
}

// Occupied returns the slots, and the one that the move adds.
func (g *Group) Occupied() []Slot {
	if g.Move != nil && g.Move.To.Node != 0 {
		return append(slices.Clip(g.Slots), g.Move.To)
	}
	return g.Slots
}

// Assured returns how many live slots the group is sure to have, whether its move completes or is aborted.
func (g *Group) Assured(t *membership.Table) (slots int) {
	for _, s := range g.Slots {
		if s.Live(t) && (g.Move == nil || g.Move.From != s || g.Move.To.Node != 0) {
			slots++
		}
	}
	return slots
}

// HasMajority reports whether most of the slots are live and on nodes that are up, and no revival has stopped them.
func (g *Group) HasMajority(t *membership.Table, up func(node uint64) bool) bool {
	running := 0
	for _, s := range g.Slots {
		if s.Live(t) && up(s.Node) {
			running++
		}
	}
	return 2*running > len(g.Slots) && !g.IsReviving()
}

func (g Group) next() Group {
	g.Version++
	return g
}

// Ended returns the group after its move was completed or aborted.
func (g Group) Ended(complete bool, at int64) Group {
	if complete {
		g.Slots = slices.DeleteFunc(slices.Clone(g.Occupied()), func(s Slot) bool { return s == g.Move.From })
		slices.SortFunc(g.Slots, func(a, b Slot) int { return cmp.Compare(a.Node, b.Node) })
	}
	g.Move = nil
	g.MovedAt = at
	return g.next()
}

// Rescued returns a group whose only replica has outlived the generation of its node, with its new slot.
func (g Group) Rescued(s Slot) Group {
	g.Slots = []Slot{s}
	return g.next()
}

// Layout has the slots of all Raft groups except the metadata group. It is never modified. A nil *Layout is an empty one.
type Layout struct {
	Groups []Group `json:",omitempty"` // by ascending ID
	Paused bool    `json:",omitempty"`
}

// All returns the groups.
func (l *Layout) All() []Group {
	if l == nil {
		return nil
	}
	return l.Groups
}

// Group returns the group with an id, or nil if it has no slots yet.
func (l *Layout) Group(id uint64) *Group {
	if i, ok := find(l.All(), id); ok {
		return &l.Groups[i]
	}
	return nil
}

func find(groups []Group, id uint64) (int, bool) {
	return slices.BinarySearchFunc(groups, id, func(g Group, id uint64) int { return cmp.Compare(g.ID, id) })
}

// Converted returns the layout of a cluster whose voters have stored all groups so far.
func Converted(t *membership.Table, groups []uint64) *Layout {
	var slots []Slot
	for _, m := range t.Members {
		if m.Role == membership.Voter {
			slot := Slot{Node: m.Node, Generation: m.Generation}
			if m.Demoted != 0 {
				slot.Replica = m.Replica()
			}
			slots = append(slots, slot)
		}
	}
	l := new(Layout)
	for _, id := range slices.Sorted(slices.Values(groups)) {
		l.Groups = append(l.Groups, Group{ID: id, Version: 1, Slots: slots})
	}
	return l
}

// Change is an entry in the log of the metadata group.
type Change struct {
	Groups []Group `json:",omitempty"` // each takes effect only if its version is the next one
	Paused *bool   `json:",omitempty"`
}

// After returns the layout after a change, or nil if other changes came first. It refuses a move that was planned before the moves were
// paused, or before a queue asked for the replica that it removes. needs returns what the queues ask for at this place in the log.
func (l *Layout) After(c Change, needs func() []logapi.Need) *Layout {
	next, changed := &Layout{Groups: slices.Clone(l.All()), Paused: l != nil && l.Paused}, c.Paused != nil
	if changed {
		next.Paused = *c.Paused
	}
	for _, g := range c.Groups {
		switch i, known := find(next.Groups, g.ID); {
		case len(g.Slots) == 0:
		case !known && g.Version == 1:
			next.Groups = slices.Insert(next.Groups, i, g)
			changed = true
		case !known || g.Version != next.Groups[i].Version+1:
		case next.Groups[i].disturbsRevival(&g):
		case g.Move != nil && !g.Move.Cancelled && !g.IsReviving() && (next.Paused || g.removesNeededReplica(needs)):
		default:
			next.Groups[i] = g
			changed = true
		}
	}
	if !changed {
		return nil
	}
	return next
}

// removesNeededReplica reports whether the group's move would leave it with fewer replicas than one of its queues asks for.
func (g *Group) removesNeededReplica(needs func() []logapi.Need) bool {
	return g.Move.Reason == placement.Reduce &&
		slices.ContainsFunc(needs(), func(n logapi.Need) bool { return n.Group == g.ID && n.Replicas >= len(g.Slots) })
}
