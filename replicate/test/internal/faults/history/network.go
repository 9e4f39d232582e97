package history

import "slices"

// Defect is what is wrong with one direction between two machines.
type Defect string

// The defects.
const (
	Silent     Defect = "is cut"
	Refusing   Defect = "is refused"
	DropsLarge Defect = "drops large packets"
	DropsJumbo Defect = "drops jumbo frames" // only in a bubble
)

// Network says which nodes reach each other. This follows from the routes that a run has broken, and not from what the nodes report.
type Network[N comparable] struct {
	Nodes  []N // those that can relay
	Defect func(from, to N) Defect
}

// Linked reports whether both routes between two machines work.
func (n Network[N]) Linked(a, b N) bool { return n.Defect(a, b) == "" && n.Defect(b, a) == "" }

// Dials reports whether one machine can use a connection that it opens to another. Only a refusal leaves the other direction alone.
func (n Network[N]) Dials(from, to N) bool {
	back := n.Defect(to, from)
	return n.Defect(from, to) == "" && (back == "" || back == Refusing)
}

// Relays returns the nodes through which one node can dial another.
func (n Network[N]) Relays(from, to N) []N {
	return slices.DeleteFunc(slices.Clone(n.Nodes), func(via N) bool {
		return via == from || via == to || !n.Dials(from, via) || !n.Dials(via, to)
	})
}

// reaches reports whether a node and each of the others can dial each other, directly or through one relay.
func (n Network[N]) reaches(a N, others ...N) bool {
	hasPath := func(from, to N) bool { return n.Dials(from, to) || len(n.Relays(from, to)) > 0 }
	return !slices.ContainsFunc(others, func(b N) bool { return !hasPath(a, b) || !hasPath(b, a) })
}

// Whole reports whether all nodes reach each other, so that relays can hide what is broken.
func (n Network[N]) Whole() bool {
	return !slices.ContainsFunc(n.Nodes, func(a N) bool { return !n.reaches(a, n.Nodes...) })
}

// isolates reports whether no connection works between a node and any other.
func (n Network[N]) isolates(a N) bool {
	return !slices.ContainsFunc(n.Nodes, func(b N) bool { return b != a && n.Defect(a, b) != Silent && n.Defect(b, a) != Silent })
}

func (n Network[N]) without(out N) Network[N] {
	n.Nodes = slices.DeleteFunc(slices.Clone(n.Nodes), func(node N) bool { return node == out })
	return n
}
