package engine

import "time"

// MemberStats is the state of one member of a cluster. For a member that is down, the figures are the last that it reported.
type MemberStats struct {
	Node uint64
	// Name identifies the member in messages and views: its Config.Name or host name, followed by "~" and the first digits of Node if
	// another member has the same. It is empty for a member that has announced no name. NamesOf falls back to Node.
	Name    string
	Address string // where this node dials it
	State   MemberState
	Role    MemberRole
	// Change describes the membership change that the member is going through or waiting for, with its progress, such as "being removed:
	// 3 of 5 Raft groups done". It is one line of printable characters, and empty if there is none.
	Change string
	// Stop says whether the member holds a reservation to stop, or waits for one.
	Stop  StopState
	Stage MemberStage
	// Demotable reports whether it can turn from a voter into a spare. That needs a log store other than Pebble.
	Demotable bool
	// LastContact is the time since the member last responded. It is 0 for this node, and negative if the member has not responded since
	// this node started.
	LastContact time.Duration
	// Lag is the number of log entries that the member has not applied, received or not, summed over all Raft groups; -1 if unknown.
	Lag       int64
	DiskFree  int64    // bytes free in the file system of its directory; -1 if unknown
	DiskTotal int64    // size of that file system; -1 if unknown
	Disk      string   // the state of its disk, as in bourse.DiskStats; empty if unknown
	Features  []string // what its release supports, for rolling upgrades; and "hold" if it keeps new features from starting
	Zone      string   // its failure domain; "": none
	Replicas  int      // the number of Raft groups with queues that it stores; 0 also if every member stores all
}

// MemberState says whether a member does its work, and if not, why. A voter counts towards the quorum while it is up.
type MemberState string

// The states of a member.
const (
	MemberUp         MemberState = "up"          // has caught up
	MemberCatchingUp MemberState = "catching_up" // responds, but lags in some Raft group or cannot reach a quorum
	MemberJoining    MemberState = "joining"     // responds, but does not vote: waiting to form the cluster or to rejoin
	MemberDegraded   MemberState = "degraded"    // responds, but its disk is too full to store entries, hangs or cannot be read
	MemberLeaving    MemberState = "leaving"     // is shutting down
	MemberRefused    MemberState = "refused"     // something responds at its address, but TLS, settings or data do not match
	MemberDown       MemberState = "down"        // does not respond
)

// Problem is a condition of a cluster that needs an operator's attention.
type Problem struct {
	Kind     string // one of ProblemKinds, or a kind that a member with a later release reports
	Node     uint64 // the affected member; 0 for the whole cluster, or for a process that is not a member
	Reporter uint64 // the member that detected it
	Text     string // cause and remedy: one line of printable characters, at most 1,000 bytes
}

// ProblemKinds returns the values of Problem.Kind, worst first.
func ProblemKinds() []string {
	return []string{
		"no_majority", "at_risk", "single_copy", "under_replicated", "unreachable", "certificate", "other_cluster", "other_members",
		"duplicate_node", "stale_data", "disk_hung", "disk_errors", "disk_full", "out_of_files", "removed", "joining", "rejoining",
		"broken_link", "newcomer_waits", "too_few_nodes", "too_few_groups", "disk_slow", "clock_skew", "old_release", "other_definitions",
	}
}
