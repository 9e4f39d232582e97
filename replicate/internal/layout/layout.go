package layout

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// Seat is a replica of a group on one node.
type Seat struct {
	Node       uint64 `json:",omitempty"`
	Generation uint64 `json:",omitempty"` // of the member when it got the seat
	Replica    uint64 `json:",omitempty"` // 0: the id that the member had in all groups before the cluster was rebalanced
}

// issuedMark is set in the upper half of the replica ids that this package issues, and in no generation of a member.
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

// Is reports whether a replica of the group is this seat.
func (s Seat) Is(replica uint64) bool {
	m := membership.Member{Node: s.Node}
	if s.Replica != 0 {
		return replica == s.Replica
	}
	return s.Node != 0 && m.Owns(replica) && m.GenerationOf(replica) == s.Generation
}

// Live reports whether the data of the seat may still exist.
func (s Seat) Live(t *membership.Table) bool {
	m, ok := t.Member(s.Node)
	return ok && m.Generation == s.Generation
}

// Move is a change of the seats of a group that is under way.
type Move struct {
	From      Seat `json:",omitzero"` // no Node: the group gains a seat
	To        Seat // no Node: it loses one. To.Replica is set even then, since the removal of that id aborts the move
	Reason    placement.Reason
	Since     int64 // Unix milliseconds
	Cancelled bool  `json:",omitempty"`
}

// Group is the layout of one Raft group. It is never modified.
type Group struct {
	ID       uint64
	Version  uint64
	Founders map[uint64]string `json:",omitempty"` // the names of its first replicas; nil: it predates the layout
	Seats    []Seat            // the voters, apart from what Move has changed so far; by ascending node
	Move     *Move             `json:",omitempty"`
	MovedAt  int64             `json:",omitempty"` // when the last move ended, in Unix milliseconds
}

// SeatOf returns the seat that a node has or is getting.
func (g *Group) SeatOf(node, generation uint64) (Seat, bool) {
	for _, s := range g.Occupied() {
		if s.Node == node && s.Generation == generation {
			return s, true
		}
	}
	return Seat{}, false
}

// Occupied returns the seats, and the one that the move adds.
func (g *Group) Occupied() []Seat {
	if g.Move != nil && g.Move.To.Node != 0 {
		return append(slices.Clip(g.Seats), g.Move.To)
	}
	return g.Seats
}

// Assured returns how many live seats the group has, however its move ends.
func (g *Group) Assured(t *membership.Table) (seats int) {
	for _, s := range g.Seats {
		if s.Live(t) && (g.Move == nil || g.Move.From != s || g.Move.To.Node != 0) {
			seats++
		}
	}
	return seats
}

// HasMajority reports whether most of the seats are live and on nodes that are up.
func (g *Group) HasMajority(t *membership.Table, up func(node uint64) bool) bool {
	running := 0
	for _, s := range g.Seats {
		if s.Live(t) && up(s.Node) {
			running++
		}
	}
	return 2*running > len(g.Seats)
}

func (g Group) next() Group {
	g.Version++
	return g
}

// Ended returns the group after its move was completed or aborted.
func (g Group) Ended(complete bool, at int64) Group {
	if complete {
		g.Seats = slices.DeleteFunc(slices.Clone(g.Occupied()), func(s Seat) bool { return s == g.Move.From })
		slices.SortFunc(g.Seats, func(a, b Seat) int { return cmp.Compare(a.Node, b.Node) })
	}
	g.Move = nil
	g.MovedAt = at
	return g.next()
}

// Layout is the seats of all Raft groups but the metadata group. It is never modified, and nil is an empty one.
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

// Group returns the group with an id, or nil if it has no seats yet.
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
	var seats []Seat
	for _, m := range t.Members {
		if m.Role == membership.Voter {
			seats = append(seats, Seat{Node: m.Node, Generation: m.Generation})
		}
	}
	l := new(Layout)
	for _, id := range slices.Sorted(slices.Values(groups)) {
		l.Groups = append(l.Groups, Group{ID: id, Version: 1, Seats: seats})
	}
	return l
}

// Change is an entry in the log of the metadata group.
type Change struct {
	Groups []Group `json:",omitempty"` // each counts if it has the next version
	Paused *bool   `json:",omitempty"`
}

// After returns the layout after a change, or nil if other changes came first. It refuses a move that was planned before the moves were
// paused, or before a queue asked for the replica that it removes. needs returns what the queues ask for at this place in the log.
func (l *Layout) After(c Change, needs func() []engine.Need) *Layout {
	next, changed := &Layout{Groups: slices.Clone(l.All()), Paused: l != nil && l.Paused}, c.Paused != nil
	if changed {
		next.Paused = *c.Paused
	}
	for _, g := range c.Groups {
		switch i, known := find(next.Groups, g.ID); {
		case len(g.Seats) == 0:
		case !known && g.Version == 1:
			next.Groups = slices.Insert(next.Groups, i, g)
			changed = true
		case !known || g.Version != next.Groups[i].Version+1:
		case g.Move != nil && !g.Move.Cancelled && (next.Paused || g.deprives(needs)):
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

func (g *Group) deprives(needs func() []engine.Need) bool {
	return g.Move.Reason == placement.Reduce &&
		slices.ContainsFunc(needs(), func(n engine.Need) bool { return n.Group == g.ID && n.Replicas >= len(g.Seats) })
}
