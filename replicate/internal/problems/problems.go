package problems

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse/engine"
)

// Kind names a state of the cluster that an operator should know of. The names are the labels of a metric, and
// engine.ProblemKinds lists them. Their comments appear in the manual.
type Kind string

const (
	Unreachable   Kind = "unreachable"    // a member does not answer
	BrokenLink    Kind = "broken_link"    // two members reach each other only through a third
	Certificate   Kind = "certificate"    // a certificate or a secret cannot work
	OtherCluster  Kind = "other_cluster"  // a node has another Config.Cluster, or belongs to another cluster of the same name
	OtherMembers  Kind = "other_members"  // a node has another Config.Members
	DuplicateNode Kind = "duplicate_node" // two processes have one node ID or name
	Rejoining     Kind = "rejoining"      // a member has lost its data, and does not vote until it is admitted again
	StaleData     Kind = "stale_data"     // a member has old or corrupt data, and cannot rejoin by itself
	DiskFull      Kind = "disk_full"      // a member has no room for new messages
	OutOfFiles    Kind = "out_of_files"   // a member cannot open or create files, and waits for descriptors or inodes
	DiskHung      Kind = "disk_hung"      // a read, write or fsync of a member has not returned for 20 seconds
	DiskErrors    Kind = "disk_errors"    // a member cannot read its data, or some of it
	DiskSlow      Kind = "disk_slow"      // the fsyncs of a member take much longer than those of the others
	ClockSkew     Kind = "clock_skew"     // the clock of a member is more than 2 seconds from the cluster's time
	OldRelease    Kind = "old_release"    // a member lacks features that the others have, or holds new ones back
	Joining       Kind = "joining"        // this node has waited long to form a cluster or to join one
	Removed       Kind = "removed"        // this node was removed from its cluster
	AtRisk        Kind = "at_risk"        // one more failure stops the cluster
	NoMajority    Kind = "no_majority"    // this node reaches no majority, or some queues have lost theirs

	OtherDefinitions Kind = "other_definitions" // the members have different definitions files
)

// Problem is one such state.
type Problem struct {
	Kind Kind
	Node uint64 // the member that it concerns; 0 for the whole cluster, or a process that is no member
	Text string // the cause and the remedy
}

// List holds the current problems of a node, and logs when each begins and ends. Its methods may be called concurrently.
type List struct {
	log  *slog.Logger             // fixed; detached, so it never blocks
	name func(node uint64) string // see SetNames

	mu       sync.Mutex // guards below; only the lock of the names is taken under it
	open     map[Key]Problem
	members  map[uint64]string      // see LimitTo; nil while the members are fixed
	reported map[Key]engine.Problem // from other members; never forwarded, or a problem would circulate for ever
}

// Key identifies a problem.
type Key struct {
	Kind Kind
	Node uint64
}

// NewList returns an empty list that logs to log.
func NewList(log *slog.Logger) *List { return &List{log: log, name: engine.NodeNames(nil).Of} }

// SetNames sets how log records call a node. name must not block, and must be set before the list is used.
func (l *List) SetNames(name func(node uint64) string) { l.name = name }

// Raise reports a problem until Clear. Raising it again only replaces the text.
func (l *List) Raise(kind Kind, node uint64, text string) {
	text = Printable(text, MaxTextBytes) // it may quote a peer
	l.mu.Lock()
	defer l.mu.Unlock()
	key := Key{Kind: kind, Node: node}
	if l.formerLocked(node) {
		return
	}
	if _, known := l.open[key]; !known {
		l.log.Warn("the cluster has a problem", "kind", kind, "node", l.name(node), "problem", text)
	}
	if l.open == nil {
		l.open = map[Key]Problem{}
	}
	l.open[key] = Problem{kind, node, text}
}

// Clear ends a problem, if it was raised.
func (l *List) Clear(kind Kind, node uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := Key{Kind: kind, Node: node}
	if _, known := l.open[key]; known {
		delete(l.open, key)
		l.log.Info("a problem of the cluster is over", "kind", kind, "node", l.name(node))
	}
}

// SetOutOfFiles raises OutOfFiles for this node, which is self. If cause is nil, it clears that problem.
func (l *List) SetOutOfFiles(self uint64, cause error) {
	if cause == nil {
		l.Clear(OutOfFiles, self)
		return
	}
	l.Raise(OutOfFiles, self, fmt.Sprintf("node %s cannot open or create files: %v. Its snapshots and new queues wait, and in the end all "+
		"its writes. Raise its limit of open files (ulimit -n), or free inodes and space on its disk (df -i), and it goes on by itself",
		l.name(self), cause))
}

// All returns the problems that this node has found, ordered by node and kind.
func (l *List) All() []Problem {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedFunc(maps.Values(l.open), func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Kind, b.Kind))
	})
}

// SetReported replaces the problems that other members report.
func (l *List) SetReported(reported map[Key]engine.Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, r := range reported {
		if _, known := l.reported[key]; !known {
			l.log.Warn("another member reports a problem", "kind", r.Kind, "node", l.name(r.Node), "reporter",
				l.name(r.Reporter), "problem", r.Text)
		}
	}
	for key, r := range l.reported {
		if _, still := reported[key]; !still {
			l.log.Info("another member no longer reports a problem", "kind", r.Kind, "node", l.name(r.Node), "reporter", l.name(r.Reporter))
		}
	}
	l.reported = reported
}

// WithReported returns the problems of this node, which is self, and those that only others report, ordered by node and kind.
func (l *List) WithReported(self uint64) []engine.Problem {
	l.mu.Lock()
	defer l.mu.Unlock()
	both := map[Key]engine.Problem{}
	maps.Copy(both, l.reported)
	for key, own := range l.open {
		both[key] = engine.Problem{Kind: string(own.Kind), Node: own.Node, Reporter: self, Text: own.Text}
	}
	return slices.SortedFunc(maps.Values(both), func(a, b engine.Problem) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Kind, b.Kind))
	})
}

// MaxTextBytes is the maximum length of the text of a problem, and maxKindBytes that of its kind.
const (
	MaxTextBytes = 1000
	maxKindBytes = 32
)

// Valid reports whether a kind from a peer can be a label of a metric. A later release may have kinds that this one lacks.
func (k Kind) Valid() bool {
	return k != "" && len(k) <= maxKindBytes && strings.Trim(string(k), "abcdefghijklmnopqrstuvwxyz_") == ""
}

// Printable returns text as one line of at most limit bytes that cannot control a terminal.
func Printable(text string, limit int) string {
	const cut = "…"
	if len(text) <= limit && !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		return text // each census passes all features of all members, so the usual text must not be copied
	}
	var out []byte
	for _, r := range text {
		if !unicode.IsPrint(r) {
			r = ' '
		}
		out = utf8.AppendRune(out, r)
		if len(out) > limit {
			return strings.ToValidUTF8(string(out[:limit-len(cut)]), "") + cut
		}
	}
	return string(out)
}

// LimitTo ends the problems of all nodes but the members, and keeps them from being raised again.
func (l *List) LimitTo(members map[uint64]string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.members = members
	maps.DeleteFunc(l.open, func(key Key, _ Problem) bool { return l.formerLocked(key.Node) })
}

func (l *List) formerLocked(node uint64) bool {
	return l.members != nil && node != 0 && l.members[node] == ""
}
