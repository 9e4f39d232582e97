package bootstrap

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/legacy"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// Dragonboat writes the addresses of the members into logs and snapshots, and panics when it sees a replica under two addresses. So
// for Dragonboat each member keeps the address that it had when the cluster was formed, and the transport dials the present one. These
// Raft addresses must be the same on all nodes: a node without data takes them from the others, and nodes that differ in them exchange
// no Raft messages.

// chooseRaftAddresses tells Dragonboat by which addresses it knows the members. The node's log is open, and Dragonboat is not running.
func (s *Starter) chooseRaftAddresses(hc *config.NodeHostConfig, c *datadir.Contents) error {
	if s.env.Cluster.Table() != nil {
		return s.useTableAddresses(hc, s.env.Cluster.RaftAddresses())
	}
	saved := s.env.Transport.SavedAddresses()
	names, begun := s.StoredAddresses(c.Store, hc.DeploymentID, saved)
	// Dragonboat compares the settings with what it has stored. For a replaced node it has no members, and at first no cluster name.
	replaced := len(c.Owner.Joined) > 0
	if replaced && !begun && saved.Offered != nil {
		if saved.Cluster != 0 && saved.Cluster != hc.DeploymentID {
			return datadir.ErrOtherClusterName
		}
		names = saved.Offered
	}
	if names == nil {
		names = s.agreedAddresses(saved.Offered)
	}
	if replaced && !clustermap.SameIDs(names, s.env.Cluster.Members()) {
		return s.otherMembersThan(names)
	}
	if clustermap.SameIDs(names, s.env.Cluster.Members()) {
		err := s.env.Transport.SaveAddresses(func(file *datadir.Addresses) {
			file.RaftAddresses = names
			if begun {
				file.Offered = nil
			}
		})
		if err != nil { // a full disk must not keep the node from starting
			s.env.Logger.Warn("the addresses of the members cannot be saved", "err", err)
		}
	} else { // opening a group will fail; until then the hellos tell the other members
		s.env.Logger.Error("Config.Members has other ids than the cluster in this directory was formed with", "formed", names)
		names = s.env.Cluster.Members()
	}
	hc.RaftAddress = names[s.env.NodeID]
	// Dragonboat refuses a directory whose file has another address. That check is needed only with its Pebble store, where nothing else
	// shows whose data it is. In all other cases it gets the address from the file.
	if status, err := datadir.ReadDragonboatFile(s.env.Dir); err == nil && status.Address != "" && (c.Store != nil || !begun) {
		hc.RaftAddress = status.Address
	}
	s.env.Cluster.SetRaftAddresses(names)
	s.env.Transport.SendHellos()
	return nil
}

// agreedAddresses returns the Raft addresses for a directory that has none. These are the addresses offered by the member that admitted the
// node, or else those that most other members use. In a new cluster they are the Config.Members of the lowest node that has sent a hello.
func (s *Starter) agreedAddresses(offered map[uint64]string) map[uint64]string {
	if clustermap.SameIDs(offered, s.env.Cluster.Members()) {
		return offered
	}
	var most map[uint64]string
	votes, lowest, members := map[string]int{}, s.env.NodeID, s.env.Cluster.Members()
	for _, id := range s.env.Cluster.PeerIDs() {
		v := s.env.Peers.View(id)
		if v.Hello == nil || v.Refusal != nil && v.Refusal.Kind == problems.OtherCluster {
			continue
		}
		if names := v.Hello.RaftAddresses; names != nil {
			votes[fmt.Sprint(names)]++
			if votes[fmt.Sprint(names)] > votes[fmt.Sprint(most)] {
				most = names
			}
		} else if id < lowest {
			lowest = id
			members = v.Hello.Members
		}
	}
	if most != nil {
		return most
	}
	names := map[uint64]string{}
	for id, address := range members {
		names[id] = strings.ToLower(address) // Dragonboat lowercases addresses in some places only, and panics at the difference
	}
	return names
}

// StoredAddresses returns the Raft addresses in the node's data, or else the saved ones. begun says that the node has a replica.
func (s *Starter) StoredAddresses(store *raftlog.Store, deployment uint64, saved datadir.Addresses) (names map[uint64]string, begun bool) {
	if store == nil {
		names = legacy.FoundingMembers(s.env.Dir, deployment)
		return names, names != nil
	}
	replicas, _ := store.ListNodeInfo() // it never fails
	for _, id := range replicas {
		if b, err := store.GetBootstrapInfo(id.ShardID, id.ReplicaID); err == nil && len(b.Addresses) > 0 {
			return b.Addresses, true
		}
	}
	if len(replicas) == 0 {
		return nil, false
	}
	if clustermap.SameIDs(saved.RaftAddresses, s.env.Cluster.Members()) {
		return saved.RaftAddresses, true
	}
	// In an old directory, the saved Members of a replaced node may be unchecked. So the node's log, and the addresses of the member that
	// admitted it, take precedence.
	for _, id := range replicas {
		if names := joinedAddresses(s.env.Members, store, id); names != nil {
			return names, true
		}
	}
	if saved.Offered != nil {
		return saved.Offered, true
	}
	return saved.RaftAddresses, true
}

// joinedAddresses finds the addresses of all members in the snapshot or the first entries of a replica that Replace has added. It returns
// nil if the replica has not received them yet.
func joinedAddresses(members map[uint64]string, store *raftlog.Store, id raftio.NodeInfo) map[uint64]string {
	names := map[uint64]string{}
	if s, err := store.GetSnapshot(id.ShardID, id.ReplicaID); err == nil {
		for replica, address := range s.Membership.Addresses {
			names[clustermap.NodeOf(members, replica)] = address
		}
	}
	entries, _, _ := store.IterateEntries(nil, 0, id.ShardID, id.ReplicaID, 1, uint64(len(members))+1, math.MaxUint64)
	for _, e := range entries {
		if change := new(pb.ConfigChange); e.Type == pb.ConfigChangeEntry && change.Unmarshal(e.Cmd) == nil && change.Initialize {
			names[change.ReplicaID] = change.Address
		}
	}
	if !clustermap.SameIDs(names, members) {
		return nil
	}
	return names
}

// useTableAddresses implements chooseRaftAddresses for a node that has a member table, which holds the addresses.
func (s *Starter) useTableAddresses(hc *config.NodeHostConfig, names map[uint64]string) error {
	if err := s.env.Transport.SaveAddresses(func(file *datadir.Addresses) {
		file.RaftAddresses = nil
		file.Offered = nil
	}); err != nil {
		s.env.Logger.Warn("the addresses of the members cannot be saved", "err", err)
	}
	status, _ := datadir.ReadDragonboatFile(s.env.Dir) // Dragonboat reports what is wrong with it
	hc.RaftAddress = cmp.Or(status.Address, names[s.env.NodeID])
	s.env.Cluster.SetRaftAddresses(names)
	return nil
}

// OtherMembers returns the error for a Config.Members that differs from the members that the cluster was formed with.
func (s *Starter) OtherMembers() error {
	return s.otherMembersThan(s.env.Transport.SavedAddresses().RaftAddresses)
}

// otherMembersThan returns the error of OtherMembers. names are the members that the cluster was formed with, or nil if they are unknown.
func (s *Starter) otherMembersThan(names map[uint64]string) error {
	formed := "other members"
	if names != nil {
		formed = fmt.Sprint("the ids ", slices.Sorted(maps.Keys(names)))
	}
	return datadir.SettingError(fmt.Sprintf(
		"Config.Members has the ids %v, but the cluster in this directory was formed with %s. The data is "+
			"unharmed, so do not empty the directory: set Members as it was. Members cannot be added or removed",
		slices.Sorted(maps.Keys(s.env.Members)), formed))
}
