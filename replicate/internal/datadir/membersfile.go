package datadir

import (
	"path/filepath"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Members is what a node needs to find its cluster before its log is open.
type Members struct {
	Node    uint64
	Table   *membership.Table    `json:",omitempty"` // the newest that the node has heard of
	Promise *membership.Proposal `json:",omitempty"` // until it has a table

	// Stopped lists the members that were running or shutting down when this node shut down, if that left no majority to record their
	// shutdowns in the table.
	Stopped []uint64 `json:",omitempty"`
}

// Write replaces MembersFile in a directory, atomically and durably.
func (f Members) Write(dir string) error { return writeJSON(filepath.Join(dir, MembersFile), f) }

// ReadMembers reads MembersFile. The result is zero if the directory has none.
func ReadMembers(dir string) (Members, error) {
	f, err := readJSON[Members](dir, MembersFile)
	switch {
	case f == nil:
		return Members{}, err
	case f.Table != nil && !f.Table.Valid():
		return Members{}, Unusable(dir, "its file "+MembersFile+" is corrupt")
	}
	return *f, nil
}

// Removed reports whether the node is no longer a member, for whatever reason.
func (f Members) Removed() bool {
	if f.Table == nil {
		return false
	}
	_, member := f.Table.Member(f.Node)
	return !member
}

// Replaced reports whether the cluster has removed the node by itself.
func (f Members) Replaced() bool { return f.gone().Replaced }

// Dropped reports whether it has done so after the node had stopped in good order, as in any scale-down.
func (f Members) Dropped() bool { return f.Replaced() && f.gone().Stopped }

func (f Members) gone() (gone membership.Gone) {
	if f.Table != nil {
		gone, _ = f.Table.Former(f.Node)
	}
	return gone
}
