package replicate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/offline"
)

// Recovery says what the directories of stopped nodes hold, and what may be lost if a cluster continues from them alone.
type Recovery struct {
	Directories []RecoveryDir   // in the order in which they were given
	Groups      []RecoveryGroup // by Shard
	Queues      []RecoveryQueue // by Name; each shard of a queue with Queue.Shards is listed by itself

	// Majority says that every Raft group has intact copies from a majority of its last voters. The directories then have every confirmed
	// publish and ack, unless one of them is an old copy that none of the others can tell from the original.
	Majority bool
	// Risks are sentences for an operator: what may be missing, and what may be delivered again.
	Risks []string
}

// RecoveryDir is one directory of a Recovery.
type RecoveryDir struct {
	Path       string    // as it was given
	Node       uint64    // 0 if unknown
	Name       string    // as in engine.MemberStats, by the last member table of the directory; "": unknown
	Cluster    uint64    // the random id of its cluster; 0 if unknown
	LastActive time.Time // the time of its newest command, by the cluster's clock
	Groups     int       // the Raft groups of which it has a usable copy
	Outdated   bool      // it is known to be an old copy; its data is used, but does not count towards a majority
	Unusable   error     // why the whole directory is skipped; nil if it is used
	Corruption []error   // each finding, with file and offset where they are known
}

// RecoveryGroup is the most complete copy of a Raft group: that with the highest term of its last entry, and then with the longest log.
type RecoveryGroup struct {
	Shard       uint64    // the number of the group; 1 is the metadata group
	From        string    // the Path of its directory; "": there is no usable copy
	Term, Index uint64    // of its last entry
	Uncommitted int       // entries that no directory knows to be committed; they are kept, since they may have been confirmed
	Voters      int       // the number of voters in the last membership that the copy knows
	Present     int       // how many of these voters have an intact copy among the directories
	LastActive  time.Time // the time of its last command
}

// RecoveryQueue is what survives of a queue.
type RecoveryQueue struct {
	Name       string
	Shard      uint64 // its Raft group
	Messages   int    // in all states, without the corrupt ones
	Unacked    int    // how many of these messages were delivered and not yet acked
	Bytes      int64  // the size of Messages
	Corrupt    int    // messages that no directory can read
	Missing    bool   // it is declared, but no copy of its group has it; it continues empty
	Undeclared bool   // it is newer than the surviving declarations; it continues without bindings
}

// recoveryOf converts a report to the public types.
func recoveryOf(report offline.Report) Recovery {
	r := Recovery{Majority: report.Majority, Risks: report.Risks}
	for _, d := range report.Directories {
		r.Directories = append(r.Directories, RecoveryDir(d))
	}
	for _, g := range report.Groups {
		r.Groups = append(r.Groups, RecoveryGroup(g))
	}
	for _, q := range report.Queues {
		r.Queues = append(r.Queues, RecoveryQueue(q))
	}
	return r
}

// Corrupt reports whether corruption was found in any directory, even if the others make up for it.
func (r Recovery) Corrupt() bool {
	return slices.ContainsFunc(r.Directories, func(d RecoveryDir) bool { return len(d.Corruption) > 0 })
}

// listedCorruption is how many findings of one directory Contents prints.
const listedCorruption = 20

// Contents describes the directories, their corruption and the queues, in lines that end with a newline.
func (r Recovery) Contents() string {
	var out strings.Builder
	for _, d := range r.Directories {
		if d.Unusable != nil {
			fmt.Fprintf(&out, "%s: not used: %v\n", d.Path, d.Unusable)
		} else {
			fmt.Fprintf(&out, "%s: node %s", d.Path, engine.NodeNames{d.Node: d.Name}.Of(d.Node))
			if d.Cluster != 0 {
				fmt.Fprintf(&out, " of cluster %016x", d.Cluster)
			}
			fmt.Fprintf(&out, ", %d Raft groups, last command %s", d.Groups, offline.TimeText(d.LastActive))
			if d.Outdated {
				out.WriteString(", an old copy")
			}
			out.WriteString("\n")
		}
		for _, err := range d.Corruption[:min(len(d.Corruption), listedCorruption)] {
			fmt.Fprintf(&out, "  corrupt: %v\n", err)
		}
		if more := len(d.Corruption) - listedCorruption; more > 0 {
			fmt.Fprintf(&out, "  corrupt: %d more places\n", more)
		}
	}
	if len(r.Queues) == 0 {
		return out.String()
	}
	groups := map[uint64]RecoveryGroup{}
	for _, g := range r.Groups {
		groups[g.Shard] = g
	}
	table, sum := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0), RecoveryQueue{}
	fmt.Fprintln(table, "queue\tmessages\tunacked\tcorrupt\tgroup\tvoters\tlast command\tfrom")
	for _, q := range r.Queues {
		g, name := groups[q.Shard], strconv.Quote(q.Name) // so that no control character reaches a terminal
		if len(name) == len(q.Name)+2 && !strings.Contains(name, " ") {
			name = q.Name
		}
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%d\t%d of %d\t%s\t%s\n", name, q.Messages, q.Unacked, q.Corrupt, q.Shard, g.Present, g.Voters,
			offline.TimeText(g.LastActive), g.From)
		sum.Messages += q.Messages
		sum.Bytes += q.Bytes
		sum.Corrupt += q.Corrupt
	}
	_ = table.Flush() // a strings.Builder does not fail
	fmt.Fprintf(&out, "%d queues, %d messages of %d bytes, %d corrupt\n", len(r.Queues), sum.Messages, sum.Bytes, sum.Corrupt)
	return out.String()
}

// String is Contents, followed by what may be lost.
func (r Recovery) String() string {
	text := r.Contents()
	if r.Majority {
		text += "The directories are a majority of the last voters. Unless one is an old copy, they have every confirmed message.\n"
	}
	for _, risk := range r.Risks {
		text += risk + "\n"
	}
	return text
}
