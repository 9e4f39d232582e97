package replicate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// membersName is the file that holds a membersFile as JSON, see withChecksum. Only nodes with Config.Join have it.
const membersName = "MEMBERS"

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

func unusable(dir, why string) error {
	return fmt.Errorf("%w: %s cannot be used, since %s", ErrDamaged, dir, why)
}

// newNodeID returns an id of nine digits. Its upper half stays free for the generation of the node's replicas.
func newNodeID() uint64 { return 1e8 + newStreamID()%9e8 }

// settled fills in NodeID and Members of a Config with Join, from its directory. The caller has claimed that.
func (c Config) settled() (Config, membersFile, error) {
	file, err := readMembers(c.Dir)
	switch {
	case !c.joins() && file.Table != nil:
		return c, file, settingError("the cluster in this directory uses Config.Join. The data is unharmed, so do not empty the " +
			"directory: set Join and Expect instead of NodeID, RaftAddress and Members")
	case !c.joins():
		return c, membersFile{}, nil
	case err != nil:
		return c, file, err
	case file.replaced():
		if err := discard(c.Dir); err != nil {
			return c, file, err
		}
		c.Logger.Warn("the cluster has replaced this node while it was away, so it joins as a new one", "node", file.Node,
			"data", filepath.Join(c.Dir, rejoinFolder))
		file = membersFile{}
	case exists(c.Dir, restoredFile):
		return c, file, settingError("the file " + restoredFile + " works only with Config.Members. Delete it; if the majority is lost, " +
			"see replicate.Recover")
	}
	records := recordFile{dir: c.Dir}
	record, _, _ := records.read() // Start reads it again, and reports errors
	records.close()
	used := exists(c.Dir, libraryFile) || record.Node != 0 && !record.Blank()
	c.NodeID = record.Node
	if used {
		c.NodeID = cmp.Or(record.Node, file.Node)
	}
	if file.Node != c.NodeID {
		file = membersFile{}
	}
	c.Members = map[uint64]string{}
	if used && file.Table == nil {
		c.Members = formerMembers(c.Dir, record)
		if c.Members == nil {
			return c, file, unusable(c.Dir, "it has data but no list of members (if its cluster has fixed members, first start the node "+
				"once with this release and Config.Members; the data is then unharmed)")
		}
	}
	c.NodeID = cmp.Or(c.NodeID, newNodeID())
	c.Members[c.NodeID] = c.RaftAddress
	return c, file, nil
}

// replaced reports whether the cluster has removed the node by itself.
func (f membersFile) replaced() bool {
	if f.Table == nil {
		return false
	}
	gone, _ := f.Table.Former(f.Node)
	return gone.Replaced
}

// formerMembers returns the members of a directory that was last used with Config.Members, or nil.
func formerMembers(dir string, record identity.Record) map[uint64]string {
	saved, _ := readAddresses(dir)
	members := maps.Clone(saved.Library)
	if members[record.Node] == "" {
		return nil
	}
	for id, moved := range saved.Moved {
		if members[id] != "" {
			members[id] = moved.Address
		}
	}
	return members
}

// discard moves the data of a removed node aside. The file that says so goes last, so that the next start completes an interrupted call.
func discard(dir string) error {
	lock, err := lockUnused(dir)
	if err != nil {
		return started(err)
	}
	defer func() { _ = lock.Close() }()
	aside := filepath.Join(dir, rejoinFolder)
	if exists(dir, identityFile) {
		if err := os.RemoveAll(aside); err != nil {
			return storeError(err)
		}
	}
	names, err := nodeData(dir)
	err = cmp.Or(err, mkdirAll(aside))
	if err != nil {
		return storeError(err)
	}
	for _, name := range append(append([]string{identityFile}, names...), addressFile, featuresFile, damagedFile, membersName) {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(aside, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return storeError(err)
		}
		if err := syncDir(dir); err != nil {
			return storeError(err)
		}
	}
	return nil
}
