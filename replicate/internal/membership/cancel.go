package membership

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A removal can be cancelled until the member is Removing. From then on its broker shuts down, and a coordinator may remove its replicas
// at any time, even one whose table is outdated.
//
// A node that is being stopped asks for a tentative removal. Its replicas move and a spare takes its vote as for any removal, but only the
// node itself makes the removal final. So the request has no effect once the node has stopped, even if the whole cluster stopped with it
// and nobody could cancel it.

// ErrFinal is the error of CancelRemoval for a removal that has passed the point of no return.
var ErrFinal = errors.New("the removal is final")

// CancelRemoval keeps a member that is leaving. It changes nothing for a member that is not.
func (t *Table) CancelRemoval(node uint64) (*Table, error) {
	m, ok := t.Member(node)
	_, gone := t.Former(node)
	switch {
	case gone, m.Role == Removing:
		return nil, ErrFinal
	case !ok:
		return nil, ErrUnknown
	case !m.Leaving:
		return t, nil
	}
	m.Leaving = false
	m.Replaced = false
	m.Tentative = false
	return t.with(m), nil
}

// RemoveTentatively is Remove for a node that is being stopped. It also refuses if CheckSurplus does. It changes nothing for a member that
// is leaving already.
func (t *Table) RemoveTentatively(node uint64, seen Statuses, replicas int) (*Table, error) {
	if m, _ := t.Member(node); m.Leaving {
		return t, nil
	}
	if err := t.CheckSurplus(node, seen, replicas); err != nil {
		return nil, err
	}
	next, err := t.Remove(node, seen)
	if err != nil {
		return nil, err
	}
	i, _ := next.index(node)
	next.Members[i].Tentative = true
	return next, nil
}

// CheckSurplus returns an error that matches ErrUnsafe unless enough other nodes run and stay for the wanted voters, for the default
// number of replicas, and for the given number.
func (t *Table) CheckSurplus(node uint64, seen Statuses, replicas int) error {
	needed, purpose := t.Voters, "its voters"
	if most := max(t.Replicas, replicas); most > needed {
		needed = most
		purpose = "the replicas of its queues"
	}
	names, running := t.Names(seen), 0
	var absent []string
	for _, m := range t.Members {
		switch {
		case m.Node == node:
		case m.Leaving:
			absent = append(absent, fmt.Sprintf("; node %s is leaving", names.Of(m.Node)))
		case !seen[m.Node].Up || seen[m.Node].Stopping:
			absent = append(absent, fmt.Sprintf("; node %s is not running", names.Of(m.Node)))
		default:
			running++
		}
	}
	if running >= needed {
		return nil
	}
	return unsafeError(fmt.Sprintf("the cluster needs %d running nodes for %s, and would have %d without node %s%s",
		needed, purpose, running, names.Of(node), strings.Join(absent, "")))
}

// ConfirmRemoval makes a tentative removal final. It returns t while the removal has to wait, and for any other member.
func (t *Table) ConfirmRemoval(node uint64, seen Statuses, replicas int) (*Table, error) {
	m, _ := t.Member(node)
	if !m.Tentative {
		return t, nil
	}
	if err := t.CheckSurplus(node, seen, replicas); err != nil {
		return nil, err
	}
	if m.Demoting || slices.ContainsFunc(t.Members, Member.changing) || len(t.nodes(Member.stays)) < t.Voters || t.Obstacle(m, seen) != "" {
		return t, nil
	}
	m.Role = Removing
	m.Tentative = false
	return t.with(m), nil
}

// cancelAbandoned cancels the tentative removal of a member that has stopped. It returns t if there is none.
func (t *Table) cancelAbandoned(seen Statuses) *Table {
	for _, m := range t.Members {
		if m.Tentative && !seen[m.Node].Up {
			next, _ := t.CancelRemoval(m.Node) // a tentative removal is not final
			return next
		}
	}
	return t
}
