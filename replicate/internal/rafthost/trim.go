package rafthost

import pb "github.com/lni/dragonboat/v4/raftpb"

// When a step is stored, Dragonboat goes on with the same updates that it has passed to the log store. It sends their answers, and gives
// their UpdateCommit to its log in memory. Two parts of that work are wasted on a message that travels alone, and are taken out here. Raft
// allows both changes: one looks like a machine that lags, and the other like a lost message.

const (
	// keptBytes is how much a group adds to its log before the applied entries are dropped, and so the most that an idle group keeps.
	keptBytes = 128 << 10
	// leastEntryBytes is what a small entry counts as, so that the entries which are kept fit into Dragonboat's room for 512.
	leastEntryBytes = 512
)

// stepTrimmer changes the updates of each step. Only the step worker uses it. Its keys are the numbers of the groups.
type stepTrimmer map[uint64]*trimmedGroup

type trimmedGroup struct {
	added    int    // bytes of entries since dropTo was last set
	dropTo   uint64 // entries are dropped as they are applied, until this one is; 0 while they are kept
	accepted acceptance
}

// acceptance is a follower's answer that it has stored the entries up to index.
type acceptance struct{ from, to, term, index uint64 }

func (all stepTrimmer) trim(updates []pb.Update) {
	for i := range updates {
		u := &updates[i]
		g := all[u.ShardID]
		if g == nil {
			g = new(trimmedGroup)
			all[u.ShardID] = g
		}
		g.keepApplied(u)
		g.dropAnswerToCommit(u)
	}
}

// keepApplied lets Dragonboat drop applied entries from its memory only now and then. Whenever that leaves one entry or none, it allocates
// 40 KiB for new ones.
func (g *trimmedGroup) keepApplied(u *pb.Update) {
	for i := range u.EntriesToSave {
		g.added += max(len(u.EntriesToSave[i].Cmd), leastEntryBytes)
		if g.added >= keptBytes {
			g.added = 0
			g.dropTo = u.EntriesToSave[i].Index
		}
	}
	switch {
	case g.dropTo == 0:
		u.UpdateCommit.LastApplied = 0
	case u.UpdateCommit.LastApplied >= g.dropTo:
		g.dropTo = 0
	}
}

// dropAnswerToCommit drops the answer to a message that has only brought a commit index, if it repeats the last one. The transport would
// drop it too, but its goroutine would first run ahead of the one that applies the entries. A leader that has missed the first answer asks
// again, and that step commits nothing new.
func (g *trimmedGroup) dropAnswerToCommit(u *pb.Update) {
	before := g.accepted
	accepts := false
	for i := range u.Messages {
		if m := &u.Messages[i]; m.Type == pb.ReplicateResp && !m.Reject {
			g.accepted = acceptance{from: m.From, to: m.To, term: m.Term, index: m.LogIndex}
			accepts = true
		}
	}
	if accepts && g.accepted == before && len(u.Messages) == 1 && len(u.CommittedEntries) > 0 {
		u.Messages = nil
	}
}
