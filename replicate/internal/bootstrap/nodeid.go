package bootstrap

import (
	"cmp"
	"log/slog"
	"maps"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// NewNodeID returns a random id of nine digits. The upper 32 bits stay free for the generation of the node's replicas.
func NewNodeID() uint64 { return 1e8 + randid.New()%9e8 }

// LocateEnv is what Locate needs from a node's Config.
type LocateEnv struct {
	Dir       string
	Joins     bool // the node finds its cluster by Config.Join
	Address   string
	NoRejoin  bool
	RestoreID string
	Logger    *slog.Logger
}

// Location is what a directory says about its node. With Config.Members all of it is zero.
type Location struct {
	NodeID  uint64
	Members map[uint64]string // this node, and the others if the directory was last used with Config.Members
	File    datadir.Members
	Origin  *datadir.Origin // nil unless the directory was filled

	// OtherData says that the directory has data that is not of the cluster with Config.RestoreID. The other fields are then those of an
	// empty directory.
	OtherData bool
}

// Locate finds the id of a node that uses Config.Join, or draws one for an empty directory. It also refuses a directory that does not fit
// the way in which the node is to find its cluster. The caller has claimed the directory.
func Locate(env LocateEnv) (at Location, _ error) {
	if err := datadir.FinishSetAside(env.Dir); err != nil {
		return at, err
	}
	other, err := holdsOtherCluster(env)
	if err != nil {
		return at, err
	}
	if other {
		id := NewNodeID()
		return Location{NodeID: id, Members: map[uint64]string{id: env.Address}, OtherData: true}, nil
	}
	if env.Joins {
		if err := moveOldDataAside(env); err != nil {
			return at, err
		}
	}
	file, err := datadir.ReadMembers(env.Dir)
	switch {
	case !env.Joins && file.Table != nil:
		return at, datadir.SettingError("the cluster in this directory uses Config.Join. The data is unharmed, so do not empty the " +
			"directory: set Join and Expect instead of NodeID, RaftAddress and Members")
	case !env.Joins:
		return at, nil
	case err != nil:
		return at, err
	case datadir.Exists(env.Dir, datadir.RestoredFile):
		return at, datadir.SettingError(
			"the file " + datadir.RestoredFile + " works only with Config.Members. Delete it; if the majority is lost, " +
				"see replicate.Recover")
	}
	records := datadir.NewIdentityStore(env.Dir)
	record, _, _ := records.Read() // Start reads it again, and reports errors
	records.Close()
	used := datadir.Exists(env.Dir, datadir.DragonboatFile) || record.Node != 0 && !record.Blank()
	at.NodeID = record.Node
	if used {
		at.NodeID = cmp.Or(record.Node, file.Node)
	}
	if file.Node != at.NodeID {
		file = datadir.Members{}
	}
	at.Members = map[uint64]string{}
	if used && file.Table == nil {
		at.Members = formerMembers(env.Dir, record)
		if at.Members == nil {
			return at, datadir.Unusable(env.Dir,
				"it has data but no list of members (if its cluster has fixed members, first start the node "+
					"once with this release and Config.Members; the data is then unharmed)")
		}
	}
	at.NodeID = cmp.Or(at.NodeID, NewNodeID())
	at.Members[at.NodeID] = env.Address
	at.File = file
	at.Origin, err = datadir.ReadOrigin(env.Dir)
	if file.Table == nil { // otherwise the table has all that matters
		return at, err
	}
	return at, nil
}

// formerMembers returns the members of a directory that was last used with Config.Members, or nil.
func formerMembers(dir string, record identity.Record) map[uint64]string {
	saved, _ := datadir.ReadAddresses(dir)
	members := maps.Clone(saved.RaftAddresses)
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
