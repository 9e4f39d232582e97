package membership

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// This file has the rules for members with a Config.Name. Two of them have the same name only from the admission of the second until the
// removal of one.

// Applicant is an empty node that asks for admission.
type Applicant struct {
	Node    uint64
	Address string
	Naming
}

// holders returns the members that a node with a Config.Name would replace. Default names count only if nobody has set that name.
func (t *Table) holders(name string) []Member {
	all := slices.DeleteFunc(slices.Clone(t.Members), func(m Member) bool { return m.NodeName != name })
	if slices.ContainsFunc(all, func(m Member) bool { return m.Named }) {
		return slices.DeleteFunc(all, func(m Member) bool { return !m.Named })
	}
	return all
}

// AdmitNamed is Admit that also stores the name. An applicant with a Config.Name is refused until the members of that name have been
// unreachable for a lease. If the cluster is full, the result lacks the applicant, and begins the removal of those members instead.
func (t *Table) AdmitNamed(a Applicant, seen Statuses, lease time.Duration) (*Table, error) {
	if _, member := t.Member(a.Node); member {
		return t.Admit(a.Node, a.Address)
	}
	var holders []Member
	if a.Named {
		holders = t.holders(a.NodeName)
	}
	if err := t.checkVacant(holders, seen, lease); err != nil {
		return nil, err
	}
	next, err := t.Admit(a.Node, a.Address)
	if err != nil && len(holders) > 0 && t.isFull() {
		return t.replace(holders...), nil
	}
	if err != nil {
		return nil, err
	}
	for i, m := range next.Members { // Admit has made the copy
		if m.Node == a.Node || slices.Contains(holders, m) {
			next.Members[i].Naming = a.Naming
		}
	}
	return next, nil
}

// checkVacant returns why a name cannot pass from its holders to a new node, or nil.
func (t *Table) checkVacant(holders []Member, seen Statuses, lease time.Duration) error {
	if len(holders) > 1 && !holders[0].Named {
		return fmt.Errorf("%d members have the name %s from their host, so it is not clear which to replace. Give the new node another "+
			"Config.Name", len(holders), holders[0].NodeName)
	}
	for _, m := range holders {
		switch s := seen[m.Node]; {
		case s.DownFor == 0 || s.Reached:
			return fmt.Errorf("the name %s belongs to a running member, at %q. If that member is stopping, the new node replaces it once "+
				"it has been unreachable for %v. Otherwise give the new node another Config.Name", m.NodeName, m.Address, lease)
		case s.DownFor < lease:
			return fmt.Errorf("the name %s belongs to the member at %q. The new node replaces it once it has been unreachable for %v",
				m.NodeName, m.Address, lease)
		}
	}
	return nil
}

func (t *Table) isFull() bool {
	return len(t.Members) >= MaxNodes || len(t.Members) >= maxUnplacedNodes && t.Replicas == 0
}

// replace begins the removal of members, or returns t if all of them are leaving already.
func (t *Table) replace(all ...Member) *Table {
	i := slices.IndexFunc(all, func(m Member) bool { return !m.Leaving })
	if i < 0 {
		return t
	}
	m := all[i]
	m.Leaving = true
	m.Replaced = true
	return t.with(m)
}

// NextByName returns the next version of the table that follows from the names of the members, or t. It stores a name that has changed, and
// begins the removal of a member that has lost its name to another.
func (t *Table) NextByName(seen Statuses, lease time.Duration) *Table {
	for _, m := range t.Members {
		if naming := t.grant(m, seen[m.Node]); naming != m.Naming {
			m.Naming = naming
			return t.with(m)
		}
	}
	for _, m := range t.Members {
		if !m.Leaving && slices.ContainsFunc(t.Members, func(o Member) bool { return o.displaces(m, seen, lease) }) {
			return t.replace(m)
		}
	}
	return t
}

// grant returns the naming that the table is to have for a member. A member with data replaces nobody: if it announces the Config.Name of
// another, that name is only shown until the other member has given it up.
func (t *Table) grant(m Member, s Status) Naming {
	if !s.Up || s.NodeName == "" || s.Naming == m.Naming {
		return m.Naming
	}
	if _, taken := t.Namesake(m.Node, s.Naming); taken {
		return Naming{NodeName: s.NodeName}
	}
	return s.Naming
}

// Namesake returns a member other than node that has a Config.Name.
func (t *Table) Namesake(node uint64, naming Naming) (Member, bool) {
	i := slices.IndexFunc(t.Members, func(o Member) bool { return o.Node != node && o.Named && o.Naming == naming })
	if i < 0 {
		return Member{}, false
	}
	return t.Members[i], true
}

// displaces reports whether another member of the same Config.Name has to go because of m.
func (m Member) displaces(other Member, seen Statuses, lease time.Duration) bool {
	if m.Node == other.Node || !m.Named || m.Naming != other.Naming || m.Leaving {
		return false
	}
	ready := seen[m.Node].Up && seen[m.Node].CaughtUp
	absent := seen[other.Node].DownFor >= lease
	if m.IsSuccessor(other) {
		// An absent spare has no vote to hand over. Waiting would let a node that keeps losing its volume fill the table.
		return ready && (absent || seen[other.Node].Up) || absent && other.Role == Spare
	}
	return ready && absent // the old volume has come back in place of the successor's
}

// name sets Namings if all seekers have a name.
func (p *Proposal) name(all []Seeker) {
	if slices.ContainsFunc(all, func(s Seeker) bool { return s.NodeName == "" }) {
		return
	}
	p.Namings = map[uint64]Naming{}
	for _, s := range all {
		p.Namings[s.Node] = s.Naming
	}
}

// candidates returns the nodes that may be founders, in ascending order. Of several with one Config.Name, that is only the first.
func (p *Proposal) candidates() (all []uint64) {
	for _, node := range slices.Sorted(maps.Keys(p.Nodes)) {
		naming := p.Namings[node]
		if !naming.Named || !slices.ContainsFunc(all, func(other uint64) bool { return p.Namings[other] == naming }) {
			all = append(all, node)
		}
	}
	return all
}
