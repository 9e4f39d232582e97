package engine

import "time"

// Monitor is a Member that knows the state of all members. A Member need not implement it.
type Monitor interface {
	Member
	// Report returns what this node last heard. It does not wait for the network, and may be called concurrently and after Close.
	// The caller owns the slices.
	Report() Report
}

// Report is the state of a cluster as one node sees it.
type Report struct {
	Members  []MemberStats // all of them, by ascending Node
	Problems []Problem     // by Node and Kind
	// NotReady says why this node should get no work: it reaches no majority, or has not caught up. Empty: it is ready.
	NotReady string
	// NotSafeToStop says why the other members would stop without this one. Empty: they keep a majority that has caught up.
	NotSafeToStop string
}

// MemberStats is the state of one member of a cluster. For a member that is down, the figures are the last that it reported.
type MemberStats struct {
	Node    uint64
	Address string // where this node dials it
	State   MemberState
	// LastContact is the time since it last answered; 0 for this node. Negative: it has not answered since this node started.
	LastContact time.Duration
	// Lag counts the log entries that it has not applied yet, over all Raft groups, whether it has received them or not. -1: not known.
	Lag       int64
	DiskFree  int64    // bytes free in the file system of its directory; -1: not known
	DiskTotal int64    // size of that file system; -1: not known
	Features  []string // what its release supports, for rolling upgrades
}

// MemberState says whether a member counts towards a majority.
type MemberState string

// The states of a member.
const (
	MemberUp         MemberState = "up"          // it votes and has caught up; an earlier release, which does not say: it is reachable
	MemberCatchingUp MemberState = "catching_up" // it answers, but is behind in some Raft group or reaches no majority
	MemberJoining    MemberState = "joining"     // it answers, but does not vote: it waits to form the cluster or to rejoin
	MemberDegraded   MemberState = "degraded"    // it answers, but its disk is too full to store entries
	MemberLeaving    MemberState = "leaving"     // it is shutting down
	MemberRefused    MemberState = "refused"     // something answers at its address, but TLS, settings or data do not match
	MemberDown       MemberState = "down"        // it does not answer
)

// Problem is a state of a cluster that an operator should look at.
type Problem struct {
	Kind     string // one of ProblemKinds, or a kind that a member with a later release reports
	Node     uint64 // the member that it concerns; 0: the whole cluster, or a process that is no member
	Reporter uint64 // the member that has found it
	Text     string // cause and remedy: one line of printable characters, at most 1,000 bytes
}

// ProblemKinds returns the values of Problem.Kind, worst first.
func ProblemKinds() []string {
	return []string{
		"no_majority", "at_risk", "unreachable", "certificate", "other_cluster", "other_members", "duplicate_node", "stale_data",
		"disk_full", "rejoining", "old_release",
	}
}
