package replicate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// The Raft library writes the addresses of the members into logs and snapshots, and panics when it sees a replica under two addresses. So
// for the library each member keeps the address that it had when the cluster was formed, and the transport dials the present one. These
// library addresses must be the same on all nodes: a node without data takes them from the others, and nodes that differ in them exchange
// no Raft messages. They are real addresses and not just names, because earlier releases dial them.

// nameMembers tells the Raft library by which addresses it knows the members. The node's log is open, and the library is not running.
func (n *Node) nameMembers(hc *config.NodeHostConfig) error {
	t := n.transport
	t.prepare()
	if r := t.current.roll.Load(); r != nil {
		return n.nameOwn(hc, r.names)
	}
	t.book.mu.Lock()
	saved := t.book.saved
	t.book.mu.Unlock()
	names, begun := n.storedAddresses(hc.DeploymentID, saved)
	// Dragonboat compares the settings with what it has stored. For a replaced node it has no members, and at first no cluster name.
	replaced := len(n.self.joined) > 0
	if replaced && !begun && saved.Offered != nil {
		if saved.Cluster != 0 && saved.Cluster != hc.DeploymentID {
			return errOtherClusterName
		}
		names = saved.Offered
	}
	if names == nil {
		names = t.agreedAddresses(saved.Offered)
	}
	if replaced && !sameIDs(names, n.members()) {
		return n.otherMembersThan(names)
	}
	if sameIDs(names, n.members()) {
		err := t.saveAddresses(func(s *savedAddresses) {
			s.Library = names
			if begun {
				s.Offered = nil
			}
		})
		if err != nil { // a full disk must not keep the node from starting
			n.cfg.Logger.Warn("the addresses of the members cannot be saved", "err", err)
		}
	} else { // Open will fail, and until then the hellos tell the other members
		n.cfg.Logger.Error("Config.Members has other ids than the cluster in this directory was formed with", "formed", names)
		names = n.members()
	}
	hc.RaftAddress = names[n.cfg.NodeID]
	// The library compares this address with the one in its file. Only in its own log store does nothing else tell whose data that is.
	if status, err := readLibraryFile(n.cfg.Dir); err == nil && status.Address != "" && (n.store != nil || !begun) {
		hc.RaftAddress = status.Address
	}
	t.book.library.Store(&names)
	t.greetNow()
	return nil
}

// libraryAddresses returns the address by which the Raft library knows each member. It never changes for a directory with data.
func (n *Node) libraryAddresses() map[uint64]string { return n.transport.libraryOrMembers() }

// library returns the library addresses; nil: nameMembers has not run yet.
func (t *transport) library() map[uint64]string {
	if names := t.book.library.Load(); names != nil {
		return *names
	}
	return nil
}

func (t *transport) libraryOrMembers() map[uint64]string {
	if r := t.current.roll.Load(); r != nil {
		return r.names
	}
	if names := t.library(); names != nil {
		return names
	}
	return t.members()
}

func sameIDs(a, b map[uint64]string) bool {
	return maps.EqualFunc(a, b, func(_, _ string) bool { return true })
}

// agreedAddresses returns the library addresses for a directory that has none: those of the member that has admitted the node, else those
// of most other members. In a new cluster they are the Members of the lowest node that was heard.
func (t *transport) agreedAddresses(offered map[uint64]string) map[uint64]string {
	if sameIDs(offered, t.members()) {
		return offered
	}
	var most map[uint64]string
	votes, lowest, members := map[string]int{}, t.cfg.NodeID, t.members()
	for _, id := range slices.Sorted(maps.Keys(t.remotes())) {
		v := t.peers.view(id)
		if v.hello == nil || v.refusal != nil && v.refusal.Kind == problemOtherCluster {
			continue
		}
		if names := v.hello.Library; names != nil {
			votes[fmt.Sprint(names)]++
			if votes[fmt.Sprint(names)] > votes[fmt.Sprint(most)] {
				most = names
			}
		} else if id < lowest {
			lowest = id
			members = v.hello.Members
		}
	}
	if most != nil {
		return most
	}
	names := map[uint64]string{}
	for id, address := range members {
		names[id] = strings.ToLower(address) // the library does that in some places only, and then panics at the difference
	}
	return names
}

// otherLibrary returns a refusal if the library of another member would panic at this node's snapshots.
func (t *transport) otherLibrary(h *hello) *refusal {
	names := t.library()
	if h == nil || names == nil || h.Library == nil || t.table() != nil || maps.Equal(names, h.Library) {
		return nil
	}
	return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("node %d began with the Members %v, but node %d with %v. Stop the node "+
		"that differs from the majority, empty its Dir, and start it while the others run", h.Node, h.Library, t.cfg.NodeID, names)}
}

// storedAddresses returns the library addresses in the node's data, or else the saved ones. begun says that the node has a replica.
func (n *Node) storedAddresses(deployment uint64, saved savedAddresses) (names map[uint64]string, begun bool) {
	if n.store == nil {
		names = pebbleAddresses(n.cfg.Dir, deployment)
		return names, names != nil
	}
	replicas, _ := n.store.ListNodeInfo() // it never fails
	for _, id := range replicas {
		if b, err := n.store.GetBootstrapInfo(id.ShardID, id.ReplicaID); err == nil && len(b.Addresses) > 0 {
			return b.Addresses, true
		}
	}
	if len(replicas) == 0 {
		return nil, false
	}
	if sameIDs(saved.Library, n.members()) {
		return saved.Library, true
	}
	// Earlier releases saved the Members of a replaced node unchecked, so its log and the member that admitted it count for more.
	for _, id := range replicas {
		if names := n.cfg.joinedAddresses(n.store, id); names != nil {
			return names, true
		}
	}
	if saved.Offered != nil {
		return saved.Offered, true
	}
	return saved.Library, true
}

// joinedAddresses finds the addresses of all members in the snapshot or the first entries of a replica that Replace has added; nil: it
// has not got them yet.
func (c *Config) joinedAddresses(store *raftlog.Store, id raftio.NodeInfo) map[uint64]string {
	names := map[uint64]string{}
	if s, err := store.GetSnapshot(id.ShardID, id.ReplicaID); err == nil {
		for replica, address := range s.Membership.Addresses {
			names[ownerOf(c.Members, replica)] = address
		}
	}
	entries, _, _ := store.IterateEntries(nil, 0, id.ShardID, id.ReplicaID, 1, uint64(len(c.Members))+1, math.MaxUint64)
	for _, e := range entries {
		if change := new(pb.ConfigChange); e.Type == pb.ConfigChangeEntry && change.Unmarshal(e.Cmd) == nil && change.Initialize {
			names[change.ReplicaID] = change.Address
		}
	}
	if !sameIDs(names, c.Members) {
		return nil
	}
	return names
}

// bootstrapKeys is the range of the keys in the library's own log store whose values are a pb.Bootstrap.
var bootstrapKeys = pebble.IterOptions{LowerBound: []byte{6, 6}, UpperBound: []byte{6, 7}}

// pebbleAddresses returns the first members of a group in the library's own log store. If that cannot be opened, the library reports it.
func pebbleAddresses(dir string, deployment uint64) map[uint64]string {
	host, _ := os.Hostname() // adoptDir has given the folder that name
	path := filepath.Join(dir, host, fmt.Sprintf("%020d", deployment), libraryStoreFolder)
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

// nameOwn is nameMembers for a node whose table has the names.
func (n *Node) nameOwn(hc *config.NodeHostConfig, names map[uint64]string) error {
	t := n.transport
	if err := t.saveAddresses(func(s *savedAddresses) {
		s.Library = nil
		s.Offered = nil
	}); err != nil {
		n.cfg.Logger.Warn("the addresses of the members cannot be saved", "err", err)
	}
	status, _ := readLibraryFile(n.cfg.Dir) // the library reports what is wrong with it
	hc.RaftAddress = cmp.Or(status.Address, names[n.cfg.NodeID])
	t.book.library.Store(&names)
	return nil
}
