package datadir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Members is what a node needs to find its cluster before its log is open.
type Members struct {
	Node    uint64
	Table   *membership.Table    `json:",omitempty"` // the newest that the node has heard of
	Promise *membership.Proposal `json:",omitempty"` // until it has a table
}

// Write replaces MembersFile in a directory, atomically and durably.
func (f Members) Write(dir string) error {
	body, _ := json.Marshal(f) // it has only strings and numbers
	path := filepath.Join(dir, MembersFile)
	_ = os.Remove(path + ".tmp") // left by a crash
	return ReplaceFile(path, withChecksum(body))
}

// ReadMembers reads MembersFile. The result is zero if the directory has none.
func ReadMembers(dir string) (f Members, _ error) {
	b, err := os.ReadFile(filepath.Join(dir, MembersFile))
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return f, StoreError(err)
	}
	if body, ok := withoutChecksum(b); !ok || json.Unmarshal(body, &f) != nil || f.Table != nil && !f.Table.Valid() {
		return Members{}, Unusable(dir, "its file "+MembersFile+" is corrupt")
	}
	return f, nil
}

// Replaced reports whether the cluster has removed the node by itself.
func (f Members) Replaced() bool {
	if f.Table == nil {
		return false
	}
	gone, _ := f.Table.Former(f.Node)
	return gone.Replaced
}
