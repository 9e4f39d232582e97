package offline

import (
	"fmt"
	"time"
)

// Report says what the directories of stopped nodes hold, and what may be lost. Package replicate converts it and its parts to the
// public type Recovery and its parts, which have the same fields and describe them.
type Report struct {
	Directories []DirReport
	Groups      []GroupReport
	Queues      []QueueReport
	Majority    bool
	Risks       []string
}

// DirReport describes one directory.
type DirReport struct {
	Path       string
	Node       uint64
	Name       string
	Cluster    uint64
	LastActive time.Time
	Groups     int
	Outdated   bool
	Unusable   error
	Corruption []error
}

// GroupReport describes the most complete copy of a Raft group.
type GroupReport struct {
	Shard       uint64
	From        string
	Term, Index uint64
	Uncommitted int
	Voters      int
	Present     int
	LastActive  time.Time
}

// QueueReport describes what survives of a queue.
type QueueReport struct {
	Name       string
	Shard      uint64
	Messages   int
	Unacked    int
	Bytes      int64
	Corrupt    int
	Missing    bool
	Undeclared bool
}

func (g GroupReport) hasMajority() bool { return g.Present > g.Voters/2 }

// assess sets Majority and Risks.
func (r *Report) assess() {
	risk := func(format string, args ...any) { r.Risks = append(r.Risks, fmt.Sprintf(format, args...)) }
	var short []GroupReport
	uncommitted, unacked := 0, 0
	for _, g := range r.Groups {
		uncommitted += g.Uncommitted
		if !g.hasMajority() {
			short = append(short, g)
		}
	}
	r.Majority = len(short) == 0
	if !r.Majority {
		risk("%d of %d Raft groups have no intact copies from a majority of their voters. Confirmed messages that only the other nodes "+
			"stored are lost, and messages whose acks only they stored are delivered again. This affects at least everything after the "+
			"last command of each queue. A dead letter that moved between two groups at that time can be missing or doubled.",
			len(short), len(r.Groups))
		if short[0].Shard == metadataGroup {
			risk("Declarations and deletions after %s may be missing, and schedules may run again.", TimeText(short[0].LastActive))
		}
	}
	for _, q := range r.Queues {
		unacked += q.Unacked
		if q.Corrupt > 0 {
			risk("Queue %q loses %d messages that are corrupt in every directory.", q.Name, q.Corrupt)
		}
		if q.Missing {
			risk("Queue %q is in no surviving copy of group %d, and continues empty.", q.Name, q.Shard)
		}
		if q.Undeclared {
			risk("Queue %q is newer than the surviving declarations. It keeps its messages; declare its bindings again.", q.Name)
		}
	}
	if unacked > 0 {
		risk("%d unacked messages are delivered again, and each counts one failure.", unacked)
	}
	if uncommitted > 0 {
		risk("%d log entries are kept although they are not known to be committed. A call whose outcome was unknown may take effect.",
			uncommitted)
	}
}

// TimeText formats a time for a report.
func TimeText(t time.Time) string {
	if t.IsZero() {
		return "unknown"
	}
	return t.UTC().Format(time.RFC3339)
}
