package layout

import (
	"maps"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Outcome says how a move has ended.
type Outcome int

// The outcomes.
const (
	Open Outcome = iota // the move has not ended, or there is no move
	Complete
	Aborted
)

// Step returns what the leader of the group does next, given the group's actual members.
func (g *Group) Step(actual membership.Group, t *membership.Table, up func(node uint64) bool) (membership.Step, Outcome) {
	for _, replica := range slices.AppendSeq(slices.Sorted(maps.Keys(actual.Voters)), maps.Keys(actual.Spares)) {
		if g.Founders == nil && g.stray(replica, t) {
			return membership.Step{Action: membership.Drop, Replica: replica}, Open
		}
	}
	m := g.Move
	if m == nil {
		return membership.Step{}, Open
	}
	_, aborted := actual.Removed[m.To.Replica]
	_, votes := actual.Voters[m.To.Replica]
	_, added := actual.Spares[m.To.Replica]
	var from uint64
	for replica := range actual.Voters {
		if m.From.Is(replica) {
			from = replica
		}
	}
	survives := func(without uint64) bool {
		running := 0
		for replica := range actual.Voters {
			runs := func(s Slot) bool { return s.Is(replica) && s.Live(t) && up(s.Node) }
			if replica != without && slices.ContainsFunc(g.Occupied(), runs) {
				running++
			}
		}
		return 2*running > len(actual.Voters)-1
	}
	member, _ := t.Member(m.To.Node)
	to := func(a membership.Action) (membership.Step, Outcome) {
		return membership.Step{Action: a, Node: m.To.Node, Replica: m.To.Replica, Name: member.Name}, Open
	}
	switch adding := m.To.Node != 0 && !votes; {
	case aborted:
		return membership.Step{}, Aborted
	case !adding && from == 0:
		return membership.Step{}, Complete
	case m.Cancelled && !votes:
		return to(membership.Drop)
	case adding && !m.To.Live(t): // the move is about to be cancelled
	case adding && !added:
		return to(membership.Add)
	case adding:
		return to(membership.Promote)
	case survives(from):
		return membership.Step{Action: membership.Remove, Node: m.From.Node, Replica: from}, Open
	case m.Cancelled && survives(m.To.Replica):
		return to(membership.Remove)
	}
	return membership.Step{}, Open
}

// stray reports whether a replica is left over from before the cluster was rebalanced: that of a spare, or one whose data is lost. Such an
// id never gets a slot later, so even an outdated layout is enough to decide that.
func (g *Group) stray(replica uint64, t *membership.Table) bool {
	owner := uint64(uint32(replica))
	if i := slices.IndexFunc(t.Members, func(m membership.Member) bool { return m.Owns(replica) }); i >= 0 {
		owner = t.Members[i].Node
	}
	return IssuedAt(owner, replica) == 0 && !slices.ContainsFunc(g.Occupied(), func(s Slot) bool { return s.Is(replica) })
}
