package raftlog

import (
	"bytes"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
)

// Continuation is how the log of a stopped replica goes on under another replica id.
type Continuation struct {
	Replica  uint64
	Snapshot pb.Snapshot // the newest snapshot of the stopped replica, with the paths that its files have for the new one
	Entries  []pb.Entry  // at least one; they follow the last entry
}

// Continue gives all that a stopped replica has stored to a new one, which has joined its group, and appends entries. The whole log then
// counts as committed. A crash leaves either the old replica unchanged, or only the new one.
func (s *Store) Continue(old raftio.NodeInfo, c Continuation) error {
	var records []record
	for i := range c.Entries {
		records = append(records, entryRecord(old.ShardID, &c.Entries[i]))
	}
	bootstrap, err := s.GetBootstrapInfo(old.ShardID, old.ReplicaID)
	if err != nil {
		return err
	}
	joined := pb.NewBootstrapInfo(true, bootstrap.Type, nil)
	var description []byte
	if c.Snapshot.Index != 0 {
		relative := withPaths(c.Snapshot, s.relativePath)
		description = pb.MustMarshal(&relative)
	}
	last := c.Entries[len(c.Entries)-1]
	rest := wire.AppendBytes(wire.AppendBytes(nil, pb.MustMarshal(&joined)), description)
	rest = wire.AppendUvarints(rest, last.Term, 0, last.Index, uint64(len(c.Entries)))
	return s.write(true, append(records, groupRecord(kindContinue, raftio.GetNodeInfo(old.ShardID, c.Replica), rest, old.ReplicaID))...)
}

// continueLocked applies the record of Continue to g, which is empty.
func (s *Store) continueLocked(g *group, groupID uint64, r *wire.Reader) {
	id := raftio.GetNodeInfo(groupID, r.Uvarint())
	old := s.groups[id]
	if old == nil || old == g {
		r.Fail()
		return
	}
	*g = *old
	delete(s.groups, id)
	g.bootstrap = bytes.Clone(r.Bytes())
	g.snapshot.description = bytes.Clone(r.Bytes())
	s.stepLocked(g, r)
}
