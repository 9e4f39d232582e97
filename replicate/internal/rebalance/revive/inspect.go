package revive

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// testimony is what a node says about a group. It is sent as JSON, so the names of its fields must not change.
type testimony struct {
	Seen     uint64 // the most commands that the node knows the group to have applied
	Majority bool   // the node leads the group, or reaches a majority of its replicas

	Replica     uint64   `json:",omitempty"` // 0 if the node has none
	OldStore    bool     `json:",omitempty"` // the replica is in Dragonboat's Pebble store, and the fields below are not known
	Term, Index uint64   // of the last entry
	Voters      []uint64 // by the whole log, including the changes that are not known to be committed
	Removed     bool     // likewise: the replica is no member any more
	Applied     uint64   // commands
	Unapplied   uint64   // commands in the rest of the log, including repeats that would be ignored
	Contents    engine.ReplicaContents
}

// Inspect returns what this node knows about a group, for the plan of another node.
func (r *Reviver) Inspect(groupID uint64) ([]byte, error) {
	t, err := r.inspect(groupID)
	if err != nil {
		return nil, err
	}
	return json.Marshal(t)
}

func (r *Reviver) inspect(groupID uint64) (t testimony, _ error) {
	l, g := r.env.Groups.Find(groupID), r.env.Cluster.GroupLayout(groupID)
	if l == nil || g == nil {
		return t, errors.New("it has not opened the Raft group yet")
	}
	leader, _ := l.LedBy()
	t.Majority = leader == r.env.NodeID && !g.IsReviving() || g.Move == nil && !r.env.Cluster.Stalled(groupID)
	t.Seen = l.SeenCommands()
	t.Replica = l.ReplicaID()
	store := r.env.Host.LogStore()
	if t.Replica == 0 || store == nil {
		t.OldStore = t.Replica != 0
		return t, nil
	}
	if l.IsRestoring() {
		return t, errors.New("it is still restoring a snapshot")
	}
	l.Replica().Lock()
	applied := l.AppliedIndex()
	t.Applied = l.Replica().CommandsLocked()
	t.Contents = l.Machine().Contents()
	l.Replica().Unlock()
	s, err := summarize(store, raftio.GetNodeInfo(groupID, t.Replica), applied)
	t.Seen = max(t.Seen, t.Applied)
	t.Term = s.term
	t.Index = s.index
	t.Unapplied = s.unapplied
	t.Removed = s.removed[t.Replica]
	for id := range s.voters {
		t.Voters = append(t.Voters, id)
	}
	return t, err
}

// logSummary is what the stored log of a replica comes to, if all of it counts as committed.
type logSummary struct {
	snapshot    pb.Snapshot
	term, index uint64 // of the last entry
	unapplied   uint64 // commands

	voters, removed map[uint64]bool
	named           map[uint64]bool // all replicas that are members, or that some entry would make members
	membersIndex    uint64          // of the last change of the members
}

// summarize reads the log of a replica from its snapshot on. applied is the last entry whose commands do not count as unapplied.
func summarize(store *raftlog.Store, id raftio.NodeInfo, applied uint64) (s logSummary, err error) {
	s.snapshot, err = store.GetSnapshot(id.ShardID, id.ReplicaID)
	if err != nil {
		return s, err
	}
	s.beginAtSnapshot()
	state, err := store.ReadRaftState(id.ShardID, id.ReplicaID, s.index)
	if err != nil && !errors.Is(err, raftio.ErrNoSavedLog) {
		return s, err
	}
	for s.index+1 < state.FirstIndex+state.EntryCount {
		found, _, err := store.IterateEntries(nil, 0, id.ShardID, id.ReplicaID, s.index+1, s.index+2, math.MaxUint64)
		if err != nil {
			return s, err
		}
		if len(found) == 0 {
			return s, fmt.Errorf("a snapshot has just replaced entry %d", s.index+1)
		}
		s.add(&found[0], applied)
	}
	return s, nil
}

func (s *logSummary) beginAtSnapshot() {
	members := s.snapshot.Membership
	s.term = s.snapshot.Term
	s.index = s.snapshot.Index
	s.membersIndex = members.ConfigChangeId
	s.voters = map[uint64]bool{}
	s.named = map[uint64]bool{}
	s.removed = map[uint64]bool{}
	maps.Copy(s.removed, members.Removed)
	for id := range members.Addresses {
		s.voters[id] = true
		s.named[id] = true
	}
	for id := range members.NonVotings {
		s.named[id] = true
	}
}

func (s *logSummary) add(e *pb.Entry, applied uint64) {
	s.term = e.Term
	s.index = e.Index
	if e.Type != pb.ConfigChangeEntry {
		if e.Type == pb.EncodedEntry && len(e.Cmd) > 0 {
			e.Cmd = e.Cmd[1:] // the first byte says that it is not compressed
		}
		if e.Index > applied && len(e.Cmd) > 0 {
			s.unapplied += uint64(raftentry.ParseHeader(e.Cmd).Commands)
		}
		return
	}
	var change pb.ConfigChange
	pb.MustUnmarshal(&change, e.Cmd)
	if change.Type != pb.RemoveNode {
		s.named[change.ReplicaID] = true
	}
	if !change.Initialize && change.ConfigChangeId != s.membersIndex {
		return // Dragonboat rejects it, since it was made for other members
	}
	s.membersIndex = e.Index
	if change.Type == pb.AddNode {
		s.voters[change.ReplicaID] = true
	} else if change.Type == pb.RemoveNode {
		delete(s.voters, change.ReplicaID)
		s.removed[change.ReplicaID] = true
	}
}
