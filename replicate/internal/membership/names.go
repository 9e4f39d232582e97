package membership

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
)

// MaxNameBytes is the maximum length of the name of a node. It is that of a DNS label, so the name of every pod fits.
const MaxNameBytes = 63

// Naming is what a node is called. It is unrelated to Member.Name.
type Naming struct {
	NodeName string `json:",omitempty"` // Config.Name, or the default from the host name; "": unknown
	Named    bool   `json:",omitempty"` // Config.Name is set, so the name identifies the node, and its address does not
}

// CheckName returns why a text cannot be the name of a node, or nil.
func CheckName(name string) error {
	if err := CheckLabel(name); err != nil {
		return err
	}
	if strings.Trim(name, "0123456789") == "" {
		return fmt.Errorf("is a number, which would be taken for the id of a node; use a name such as node-%s", name)
	}
	return nil
}

// CheckLabel is CheckName for a text that may be a number. Such a text is safe in a URL, a shell and the name of a file.
func CheckLabel(label string) error {
	switch {
	case len(label) > MaxNameBytes:
		return fmt.Errorf("is longer than %d characters", MaxNameBytes)
	case label == "" || !isAlphanumeric(rune(label[0])) || strings.ContainsFunc(label, isNotOfName):
		return fmt.Errorf("must begin with a letter or a digit, and may have only ASCII letters, digits and any of %q", namePunctuation)
	}
	return nil
}

const namePunctuation = "-_."

func isAlphanumeric(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
}

func isNotOfName(r rune) bool { return !isAlphanumeric(r) && !strings.ContainsRune(namePunctuation, r) }

// Valid reports whether a naming from another node or from a file can be shown.
func (n Naming) Valid() bool { return n == Naming{} || CheckName(n.NodeName) == nil }

// DefaultName returns the name of a node without Config.Name: its host name up to the first dot, made valid.
func DefaultName(host string) string {
	name, _, _ := strings.Cut(host, ".")
	name = strings.Join(strings.FieldsFunc(name, isNotOfName), "-")
	name = name[:min(len(name), MaxNameBytes)]
	if CheckName(name) == nil {
		return name
	}
	name = strings.TrimSuffix("host-"+name, "-")
	return name[:min(len(name), MaxNameBytes)]
}

// OutsiderName returns how messages call a node that is not a member. It always has digits of the id, since a member may have that name.
func OutsiderName(node uint64, name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf("%s%s%.3s", name, engine.NameSeparator, strconv.FormatUint(node, 10))
}

// Names returns the names of the members and of the former members. seen may be nil; it has names before the table has.
func (t *Table) Names(seen Statuses) engine.NodeNames {
	names := engine.NodeNames{}
	for _, g := range t.Gone {
		names[g.Node] = OutsiderName(g.Node, g.NodeName)
	}
	for _, m := range t.Members {
		names[m.Node] = cmp.Or(seen[m.Node].NodeName, m.NodeName)
	}
	return names
}

// IsSuccessor reports whether a member is due to take the place of an older one, whether that is running or not. Either both have the same
// Config.Name, or neither has one and the successor has joined at the address of the other.
func (m Member) IsSuccessor(older Member) bool {
	switch {
	case m.Generation <= older.Generation:
		return false
	case m.Named || older.Named:
		return m.Naming == older.Naming
	}
	return m.Succeeds && m.Address == older.Address
}
