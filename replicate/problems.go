package replicate

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
)

// problemKind names a state of the cluster that an operator should know of. The names are the labels of a metric.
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

	mu   sync.Mutex // guards below; leaf
	open map[problemKey]problem
}

type problemKey struct {
	kind problemKind
	node uint64
}

// raise reports a problem until clear. Raising it again only replaces the text.
func (p *problems) raise(kind problemKind, node uint64, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := problemKey{kind, node}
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
	key := problemKey{kind, node}
	if _, known := p.open[key]; known {
		delete(p.open, key)
		p.log.Info("a problem of the cluster is over", "kind", kind, "node", node)
	}
}

// all returns the current problems, ordered by node and kind.
func (p *problems) all() []problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Values(p.open), func(a, b problem) int {
		return cmp.Or(cmp.Compare(a.node, b.node), cmp.Compare(a.kind, b.kind))
	})
}
