package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Addresses is the content of AddressesFile: the CRC-32 of the rest as 8 hex digits, a newline, and JSON. A node can do without the
// file, since its log has the Raft addresses too, and members announce where they are. A value is never modified in place.
type Addresses struct {
	RaftAddresses map[uint64]string      `json:"Library,omitempty"`
	Offered       map[uint64]string      `json:",omitempty"` // the Raft addresses of the member last asked to admit this node
	Cluster       uint64                 `json:",omitempty"` // the deployment id under which Offered was received
	Moved         map[uint64]MovedMember `json:",omitempty"`
}

// MovedMember is a member that was last reached at another address than Config.Members gives. A change of its entry in Config.Members
// overrides the record.
type MovedMember struct{ Configured, Address string }

// Encode returns the content of the file.
func (s Addresses) Encode() []byte {
	body, _ := json.Marshal(s) // it has only strings and numbers
	return withChecksum(body)
}

// ReadAddresses reads AddressesFile. A missing file has no addresses.
func ReadAddresses(dir string) (s Addresses, _ error) {
	b, err := os.ReadFile(filepath.Join(dir, AddressesFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	if body, ok := withoutChecksum(b); !ok || json.Unmarshal(body, &s) != nil {
		return Addresses{}, fmt.Errorf("%s is corrupt", AddressesFile)
	}
	return s, nil
}

// Write replaces the file in a directory.
func (s Addresses) Write(dir string) error {
	path := filepath.Join(dir, AddressesFile)
	_ = disk.Remove(path + ".tmp") // left by a crash
	return ReplaceFile(path, s.Encode())
}
