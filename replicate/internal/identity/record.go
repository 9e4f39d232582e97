package identity

import "maps"

// Phase is the state of a directory in its cluster. The values are part of the data format and of the protocol.
type Phase int

// The phases.
const (
	Empty    Phase = iota // it has never voted
	Founding              // it is empty, and has promised itself to a proposal for a new cluster
	Member                // it may vote
	Lost                  // it has forgotten something, and must rejoin
	Diverged              // its committed entries conflict with those of the majority
)

// Cause is why a directory is Lost. The values are part of the data format and of the protocol.
type Cause int

// The causes.
const (
	Restored   Cause = iota + 1 // a member remembers a later state of it
	Superseded                  // another directory has taken its place
	Corrupt                     // its files have changed or are missing
	Unused                      // it belongs to a cluster that never ran
)

// Record is what a directory stores. Its maps are by node id, and are never modified once they are shared.
type Record struct {
	Node       uint64
	Dir        uint64
	Generation uint64 `json:",omitempty"` // rises with each rejoin
	Phase      Phase
	Cause      Cause  `json:",omitempty"`
	Witness    uint64 `json:",omitempty"` // the member that showed it to be Lost or Diverged

	// Cluster is 0 while it is not known, and in an Upgraded cluster until all members have sent a claim.
	Cluster  uint64 `json:",omitempty"`
	Upgraded bool   `json:",omitempty"` // the cluster began with directories that had no record
	Proposal uint64 `json:",omitempty"` // while Founding

	Vouches    bool `json:",omitempty"` // it knows all founders and has forgotten no FirstSeenDir, so it counts in rule 5
	Recovering bool `json:",omitempty"` // an operator has accepted restored copies, and the node has not caught up since

	Marks Marks
	Peers map[uint64]Peer `json:",omitempty"`
}

// Marks record the progress of a directory. A restored copy is recognised by having lower marks than a member remembers.
type Marks struct {
	Told   map[uint64]uint64 `json:",omitempty"` // the counter for each other member
	Served uint64            `json:",omitempty"` // when it was last part of a working majority; it never decreases

	// Partial says that these marks are one member's memory of another, and that some counters were left out of Told. See Node.Narrow.
	Partial bool `json:",omitempty"`
}

// Peer is what a directory remembers of another member.
type Peer struct {
	Dir          uint64 `json:",omitempty"`
	Generation   uint64 `json:",omitempty"`
	Retired      bool   `json:",omitempty"`      // the replacement of Dir has begun
	FirstSeenDir uint64 `json:"Guest,omitempty"` // the first directory that asked to join while Dir was unknown
	Start        uint64 `json:",omitempty"`      // of the process that announced Marks
	Marks        Marks
}

// Claim is what a node tells the others.
type Claim struct {
	Record
	Start uint64 // random for each process
	Seq   uint64 // orders the claims of one process, which travel over several connections

	Began      map[uint64]uint64 `json:",omitempty"`       // Marks.Told at the start
	Reaches    map[uint64]uint64 `json:",omitempty"`       // the Start of each member that answers, or trying
	Duplicates map[uint64]uint64 `json:"Rivals,omitempty"` // the Start of a second process with that node id

	Voting  bool `json:",omitempty"`
	Serving bool `json:",omitempty"` // it knows a leader
	Admits  bool `json:",omitempty"` // it can change the members of the Raft groups
	Frozen  bool `json:",omitempty"` // it cannot store its record, so its counters stand still
}

// trying in Claim.Reaches says that no attempt to reach the member has ended yet. It is never a Start.
const trying = 1

// Blank reports whether the directory has no data.
func (r *Record) Blank() bool { return r.Phase == Empty || r.Phase == Founding }

// affiliated reports whether the directory knows which cluster it belongs to.
func (r *Record) affiliated() bool { return !r.Blank() && (r.Cluster != 0 || r.Upgraded) }

// sameCluster reports whether two affiliated directories belong to one cluster.
func (r *Record) sameCluster(o *Record) bool {
	return r.affiliated() && o.affiliated() && (r.Cluster == o.Cluster || r.Upgraded && o.Upgraded && (r.Cluster == 0 || o.Cluster == 0))
}

// behind reports whether m lacks something that was announced.
func (m Marks) behind(announced Marks) bool {
	for node, told := range announced.Told {
		if own, has := m.Told[node]; own < told && (has || !m.Partial) {
			return true
		}
	}
	return false
}

// forkOf reports whether m belongs to a restored copy that was part of a working majority after it had forgotten what was announced.
func (m Marks) forkOf(announced Marks) bool {
	return m.Served > announced.Served && m.behind(announced)
}

// merged returns m, updated with what is newer in o. A partial o must be the later of the two, and replaces m. Otherwise an old counter
// that only m has would, together with the newer Served of o, look like a fork.
func (m Marks) merged(o Marks) Marks {
	if o.Partial {
		return o
	}
	if m.behind(o) {
		for node, told := range o.Told {
			m.Told = with(m.Told, node, max(told, m.Told[node]))
		}
	}
	m.Served = max(m.Served, o.Served)
	return m
}

// with returns a copy of a map with one value set.
func with[V any](m map[uint64]V, node uint64, v V) map[uint64]V {
	changed := make(map[uint64]V, len(m)+1)
	maps.Copy(changed, m)
	changed[node] = v
	return changed
}
