package replicate

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// membersFile is what a node needs to find its cluster before its log is open.
type membersFile struct {
	Node    uint64
	Table   *membership.Table    `json:",omitempty"` // the newest that the node has heard of
	Promise *membership.Proposal `json:",omitempty"` // until it has a table
}

func (f membersFile) write(dir string) error {
	body, _ := json.Marshal(f) // it has only strings and numbers
	path := filepath.Join(dir, membersName)
	_ = os.Remove(path + ".tmp") // of a crash
	return replaceFile(path, withChecksum(body))
}

func readMembers(dir string) (f membersFile, _ error) {
	b, err := os.ReadFile(filepath.Join(dir, membersName))
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return f, storeError(err)
	}
	if body, ok := checked(b); !ok || json.Unmarshal(body, &f) != nil || f.Table != nil && !f.Table.Valid() {
		return membersFile{}, unusable(dir, "its file "+membersName+" is corrupt")
	}
	return f, nil
}

// replaced reports whether the cluster has removed the node by itself.
func (f membersFile) replaced() bool {
	if f.Table == nil {
		return false
	}
	gone, _ := f.Table.Former(f.Node)
	return gone.Replaced
}
