package replicate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// savedAddresses is the content of addressFile: the CRC-32 of the rest as 8 hex digits, a newline, and JSON. A node can do without the
// file, since its log has the Raft addresses too, and members announce where they are. A value is never modified in place.
type savedAddresses struct {
	Library map[uint64]string      `json:",omitempty"`
	Offered map[uint64]string      `json:",omitempty"` // the library addresses of the member last asked to admit this node
	Cluster uint64                 `json:",omitempty"` // the deployment id under which Offered was received
	Moved   map[uint64]movedMember `json:",omitempty"`
}

// movedMember is a member that was last met elsewhere than Config.Members says. A new entry in Config.Members overrides it.
type movedMember struct{ Configured, Address string }

func (s savedAddresses) encode() []byte {
	body, _ := json.Marshal(s) // it has only strings and numbers
	return withChecksum(body)
}

func readAddresses(dir string) (s savedAddresses, _ error) {
	b, err := os.ReadFile(filepath.Join(dir, addressFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	if body, ok := checked(b); !ok || json.Unmarshal(body, &s) != nil {
		return savedAddresses{}, fmt.Errorf("%s is corrupt", addressFile)
	}
	return s, nil
}

// write replaces the file in a directory.
func (s savedAddresses) write(dir string) error {
	path := filepath.Join(dir, addressFile)
	_ = os.Remove(path + ".tmp") // left by a crash
	return replaceFile(path, s.encode())
}
