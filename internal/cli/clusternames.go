package cli

import (
	"cmp"
	"fmt"
	"strings"
)

// name returns what messages and tables call a member. One that has announced no name goes by its id.
func (m clusterMember) name() string { return cmp.Or(m.Name, m.Node) }

// nameOf returns the name of the member with an id, or else the id.
func (v clusterView) nameOf(node string) string {
	for _, m := range v.Members {
		if m.Node == node {
			return m.name()
		}
	}
	return node
}

// hasName reports whether a text is the name of a member. The digits after "~" are optional, and are the beginning of its id.
func (m clusterMember) hasName(text string) bool {
	name, _, _ := strings.Cut(m.Name, "~")
	wanted, digits, _ := strings.Cut(text, "~")
	return name != "" && name == wanted && strings.HasPrefix(m.Node, digits)
}

// member finds a member by its name, its id or its address. A machine that has lost its directory can be two members with one name and
// address.
func (v clusterView) member(text string) (clusterMember, error) {
	var found []clusterMember
	var all, candidates []string
	for _, m := range v.Members {
		all = append(all, m.name()+" at "+m.Address)
		if m.Node == text || m.hasName(text) || strings.EqualFold(m.Address, text) {
			found = append(found, m)
			candidates = append(candidates, m.name()+" ("+m.State+")")
		}
	}
	switch len(found) {
	case 0:
		return clusterMember{}, fmt.Errorf("no member has the name, id or address %q; the members are %s", text, strings.Join(all, ", "))
	case 1:
		return found[0], nil
	}
	return clusterMember{}, fmt.Errorf("%s stands for the nodes %s; name one of them", text, strings.Join(candidates, " and "))
}
