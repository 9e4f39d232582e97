package raftlog

import (
	"bytes"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
)

// Rename gives all that is stored for a replica to another replica of the same group, atomically and durably. The new replica counts as
// one that has joined the group. Dragonboat must run neither of them.
func (s *Store) Rename(id raftio.NodeInfo, to uint64) error {
	old, err := s.GetBootstrapInfo(id.ShardID, id.ReplicaID)
	if err != nil {
		return err
	}
	return s.write(true, groupRecord(kindRename, id, pb.MustMarshal(&pb.Bootstrap{Join: true, Type: old.Type}), to))
}

func (s *Store) renameLocked(id raftio.NodeInfo, g *group, r *wire.Reader) {
	delete(s.groups, id)
	s.groups[raftio.GetNodeInfo(id.ShardID, r.Uvarint())] = g
	g.bootstrap = bytes.Clone(r.Rest())
}

// SnapshotIndex returns the index of the newest snapshot of a replica, or 0.
func (s *Store) SnapshotIndex(id raftio.NodeInfo) uint64 {
	return s.group(id.ShardID, id.ReplicaID).snapshot.index
}
