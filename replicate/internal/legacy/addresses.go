package legacy

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// bootstrapKeys is the range of the keys in Dragonboat's Pebble store whose values are a pb.Bootstrap.
var bootstrapKeys = pebble.IterOptions{LowerBound: []byte{6, 6}, UpperBound: []byte{6, 7}}

// FoundingMembers returns the first members of a group in Dragonboat's Pebble store. It returns nil if the store cannot be opened, which
// Dragonboat reports later.
func FoundingMembers(dir string, deployment uint64) map[uint64]string {
	host, _ := os.Hostname() // datadir.Adopt has given the folder that name
	path := filepath.Join(dir, host, fmt.Sprintf("%020d", deployment), storeFolder)
	db, err := pebble.Open(path, &pebble.Options{ReadOnly: true, Logger: quietPebble{}})
	if err != nil {
		return nil
	}
	defer func() { _ = db.Close() }()
	keys := bootstrapKeys
	it := db.NewIter(&keys)
	defer func() { _ = it.Close() }()
	for it.First(); it.Valid(); it.Next() {
		if b := new(pb.Bootstrap); b.Unmarshal(it.Value()) == nil && len(b.Addresses) > 0 {
			return b.Addresses
		}
	}
	return nil
}
