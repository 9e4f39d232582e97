package engine

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// NameSeparator stands between a name that several nodes share and the first digits of a node's id, as in "web~482". No name contains it.
const NameSeparator = "~"

// minNameDigits is the least number of digits after NameSeparator.
const minNameDigits = 3

// NodeNames has the names of nodes by id, and is how every message refers to a node. Several nodes may have one name, or none.
type NodeNames map[uint64]string

// NamesOf returns the names of members.
func NamesOf(members []MemberStats) NodeNames {
	names := make(NodeNames, len(members))
	for _, m := range members {
		names[m.Node] = m.Name
	}
	return names
}

// Of returns the text that identifies a node: its name, followed by NameSeparator and the first digits of its id if another node has that
// name too. For a node without a known name it returns the id.
func (n NodeNames) Of(node uint64) string {
	name, id := n[node], strconv.FormatUint(node, 10)
	if name == "" {
		return id
	}
	base, _, _ := strings.Cut(name, NameSeparator)
	digits := 0
	for other, otherName := range n {
		if other == node || otherName != name {
			continue
		}
		digits = max(digits, minNameDigits)
		for digits < len(id) && strings.HasPrefix(strconv.FormatUint(other, 10), id[:digits]) {
			digits++
		}
	}
	if digits == 0 {
		return name
	}
	return base + NameSeparator + id[:min(digits, len(id))]
}

// List returns the results of Of for several nodes, separated by commas.
func (n NodeNames) List(nodes []uint64) string {
	all := make([]string, len(nodes))
	for i, node := range nodes {
		all[i] = n.Of(node)
	}
	return strings.Join(all, ", ")
}

// Find returns the node that a text stands for: an id, a name, or a result of Of, also an earlier one. The error matches ErrNotFound if
// no node fits. If several fit, it is an *InvalidError that lists them.
func (n NodeNames) Find(text string) (uint64, error) {
	wanted, digits, _ := strings.Cut(text, NameSeparator)
	all := slices.Sorted(maps.Keys(n))
	var found []uint64
	for _, node := range all {
		id := strconv.FormatUint(node, 10)
		name, _, _ := strings.Cut(n[node], NameSeparator)
		if id == text || name != "" && name == wanted && strings.HasPrefix(id, digits) {
			found = append(found, node)
		}
	}
	switch len(found) {
	case 0:
		return 0, fmt.Errorf("%w: the cluster has no member %.80q; its members are %s", ErrNotFound, text, n.List(all))
	case 1:
		return found[0], nil
	}
	return 0, Invalid("node", "%.80q is the name of several members; use one of %s", text, n.List(found))
}
