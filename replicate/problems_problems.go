package replicate

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse/engine"
)

// problemKind names a state of the cluster that an operator should know of. The names are the labels of a metric, and
// engine.ProblemKinds lists them.
type problemKind string

const (
	problemUnreachable   problemKind = "unreachable"    // a member does not answer
	problemCertificate   problemKind = "certificate"    // a certificate or a secret cannot work
	problemOtherCluster  problemKind = "other_cluster"  // another Config.Cluster, or another cluster of the same name
	problemOtherMembers  problemKind = "other_members"  // another Config.Members
	problemDuplicateNode problemKind = "duplicate_node" // two processes have one NodeID
	problemRejoining     problemKind = "rejoining"      // a member has lost its data, and does not vote until it is admitted again
	problemStaleData     problemKind = "stale_data"     // a member has old or corrupt data, and cannot rejoin by itself
	problemDiskFull      problemKind = "disk_full"      // a member has no room for new messages
	problemOldRelease    problemKind = "old_release"    // a member lacks features that the others have
	problemJoining       problemKind = "joining"        // this node has waited long to form a cluster or to join one
	problemRemoved       problemKind = "removed"        // this node was removed from its cluster
	problemAtRisk        problemKind = "at_risk"        // one more failure stops the cluster
	problemNoMajority    problemKind = "no_majority"    // this node reaches no majority
)

// problem is one such state.
type problem struct {
	kind problemKind
	node uint64 // the member that it concerns; 0: the whole cluster, or a process that is no member
	text string // the cause and the remedy
}

// problems are the current problems of a node. It logs when one begins and ends. Its methods may be called concurrently.
type problems struct {
	log *slog.Logger // fixed; detached, so it never blocks

	mu      sync.Mutex // guards below; leaf
	open    map[problemKey]problem
	members map[uint64]string             // see concern; nil: they are fixed
	heard   map[problemKey]engine.Problem // what other members report; it is not passed on, or it would never end
}

// problemKey identifies a problem.
type problemKey struct {
	kind problemKind
	node uint64
}

// newProblems returns an empty list that logs to log.
func newProblems(log *slog.Logger) *problems { return &problems{log: log} }

// raise reports a problem until clear. Raising it again only replaces the text.
func (p *problems) raise(kind problemKind, node uint64, text string) {
	text = printable(text, maxProblemBytes) // it may quote a peer
	p.mu.Lock()
	defer p.mu.Unlock()
	key := problemKey{kind: kind, node: node}
	if p.formerLocked(node) {
		return
	}
	if _, known := p.open[key]; !known {
		p.log.Warn("the cluster has a problem", "kind", kind, "node", node, "problem", text)
	}
	if p.open == nil {
		p.open = map[problemKey]problem{}
	}
	p.open[key] = problem{kind, node, text}
}

// clear ends a problem, if it was raised.
func (p *problems) clear(kind problemKind, node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := problemKey{kind: kind, node: node}
	if _, known := p.open[key]; known {
		delete(p.open, key)
		p.log.Info("a problem of the cluster is over", "kind", kind, "node", node)
	}
}

// all returns the problems that this node has found, ordered by node and kind.
func (p *problems) all() []problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Values(p.open), func(a, b problem) int {
		return cmp.Or(cmp.Compare(a.node, b.node), cmp.Compare(a.kind, b.kind))
	})
}

// hear replaces the problems that other members report.
func (p *problems) hear(reported map[problemKey]engine.Problem) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, r := range reported {
		if _, known := p.heard[key]; !known {
			p.log.Warn("another member reports a problem", "kind", r.Kind, "node", r.Node, "reporter", r.Reporter, "problem", r.Text)
		}
	}
	for key, r := range p.heard {
		if _, still := reported[key]; !still {
			p.log.Info("another member no longer reports a problem", "kind", r.Kind, "node", r.Node, "reporter", r.Reporter)
		}
	}
	p.heard = reported
}

// withHeard returns the problems of this node, which is self, and those that only others report, ordered by node and kind.
func (p *problems) withHeard(self uint64) []engine.Problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	both := map[problemKey]engine.Problem{}
	maps.Copy(both, p.heard)
	for key, own := range p.open {
		both[key] = engine.Problem{Kind: string(own.kind), Node: own.node, Reporter: self, Text: own.text}
	}
	return slices.SortedFunc(maps.Values(both), func(a, b engine.Problem) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Kind, b.Kind))
	})
}

const (
	maxProblemBytes = 1000
	maxKindBytes    = 32
)

// wellFormed reports whether a kind from a peer can be a label of a metric. A later release may have kinds that this one lacks.
func (k problemKind) wellFormed() bool {
	return k != "" && len(k) <= maxKindBytes && strings.Trim(string(k), "abcdefghijklmnopqrstuvwxyz_") == ""
}

// printable returns text as one line of at most limit bytes that cannot control a terminal.
func printable(text string, limit int) string {
	const cut = "…"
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

// concern ends the problems of all nodes but the members, and keeps them from being raised again.
func (p *problems) concern(members map[uint64]string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members = members
	maps.DeleteFunc(p.open, func(key problemKey, _ problem) bool { return p.formerLocked(key.node) })
}

func (p *problems) formerLocked(node uint64) bool {
	return p.members != nil && node != 0 && p.members[node] == ""
}
