package replicate

import (
	"cmp"
	"log/slog"
	"maps"
	"path/filepath"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// newNodeID returns an id of nine digits. Its upper half stays free for the generation of the node's replicas.
func newNodeID() uint64 { return 1e8 + newStreamID()%9e8 }

// locateEnv is what settled needs from a node's Config.
type locateEnv struct {
	Dir     string
	Joins   bool // the node finds its cluster by Config.Join
	Address string
	Logger  *slog.Logger
}

// location is what a directory says about its node. With Config.Members all of it is zero.
type location struct {
	NodeID  uint64
	Members map[uint64]string // this node, and the others if the directory was last used with Config.Members
	File    membersFile
}

// settled finds the id of a node that uses Config.Join, or draws one for an empty directory. It also refuses a directory that does not fit
// the way in which the node is to find its cluster. The caller has claimed the directory.
func settled(env locateEnv) (at location, _ error) {
	file, err := readMembers(env.Dir)
	switch {
	case !env.Joins && file.Table != nil:
		return at, settingError("the cluster in this directory uses Config.Join. The data is unharmed, so do not empty the " +
			"directory: set Join and Expect instead of NodeID, RaftAddress and Members")
	case !env.Joins:
		return at, nil
	case err != nil:
		return at, err
	case file.replaced():
		if err := discard(env.Dir); err != nil {
			return at, err
		}
		env.Logger.Warn("the cluster has replaced this node while it was away, so it joins as a new one", "node", file.Node,
			"data", filepath.Join(env.Dir, rejoinFolder))
		file = membersFile{}
	case exists(env.Dir, restoredFile):
		return at, settingError("the file " + restoredFile + " works only with Config.Members. Delete it; if the majority is lost, " +
			"see replicate.Recover")
	}
	records := newRecordFile(env.Dir)
	record, _, _ := records.read() // Start reads it again, and reports errors
	records.close()
	used := exists(env.Dir, libraryFile) || record.Node != 0 && !record.Blank()
	at.NodeID = record.Node
	if used {
		at.NodeID = cmp.Or(record.Node, file.Node)
	}
	if file.Node != at.NodeID {
		file = membersFile{}
	}
	at.Members = map[uint64]string{}
	if used && file.Table == nil {
		at.Members = formerMembers(env.Dir, record)
		if at.Members == nil {
			return at, unusable(env.Dir, "it has data but no list of members (if its cluster has fixed members, first start the node "+
				"once with this release and Config.Members; the data is then unharmed)")
		}
	}
	at.NodeID = cmp.Or(at.NodeID, newNodeID())
	at.Members[at.NodeID] = env.Address
	at.File = file
	return at, nil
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
