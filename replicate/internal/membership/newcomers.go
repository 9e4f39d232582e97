package membership

import "slices"

// MarkNewcomers sets Member.Newcomer for the members that this version of the table admits, as new nodes or without their data. The result
// has the same version, so the table must not have been proposed yet.
func (t *Table) MarkNewcomers() *Table {
	marked := *t
	marked.Members = slices.Clone(t.Members)
	for i := range marked.Members {
		if m := &marked.Members[i]; m.Generation == t.Version {
			m.Newcomer = true
		}
	}
	return &marked
}

// Establish records that a newcomer has nothing left to take over.
func (t *Table) Establish(node uint64) *Table {
	m, _ := t.Member(node)
	if !m.Newcomer {
		return t
	}
	m.Newcomer = false
	return t.with(m)
}
