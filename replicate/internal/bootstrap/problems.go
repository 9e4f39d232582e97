package bootstrap

import (
	"fmt"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// This file has what a node tells operators while it, or another member, does not vote.

// recoverText is the remedy if too many members have lost data for one of them to rejoin.
const recoverText = "If the data of a majority is permanently lost, stop all nodes, create the file " + datadir.RestoredFile + " in the " +
	"directory of each, and start them all: the cluster then goes on from the most complete copy of each Raft group. " +
	"If two nodes are corrupt, empty a corrupt directory first"

// noRecoveryText replaces recoverText where the file RESTORED cannot help.
const noRecoveryText = "An empty directory cannot stand in for a node that has rejoined or was replaced before, and too many have, so " +
	"the file " + datadir.RestoredFile + " does not help"

// logState logs a new state that is not a problem yet.
func (w *watcher) logState(r identity.Record, s identity.Status) {
	switch log := w.env.Logger; {
	case s.State == identity.Gathering:
		log.Info("this node has no data, and waits for a majority of the members to form a cluster")
	case s.State == identity.Forming && r.Phase == identity.Empty:
		log.Info("a majority of the members has no data, and forms a new cluster unless another member has some",
			"wait", w.env.Timing.Forming())
	case s.State == identity.Voting && !w.env.Host.Running() && w.env.Cluster.Held() == "":
		log.Info("this node is a member of the cluster", "cluster", fmt.Sprintf("%016x", r.Cluster))
	}
}

// report raises and clears the problems about the data of the members. blocked is the result of rejoinObstacle.
func (w *watcher) report(r identity.Record, s identity.Status, blocked string) {
	self, raised := w.env.NodeID, map[problems.Key]bool{}
	raise := func(kind problems.Kind, node uint64, text string) {
		raised[problems.Key{Kind: kind, Node: node}] = true
		w.env.Problems.Raise(kind, node, text)
	}
	lasts := !r.Blank() || time.Since(w.since) >= 2*tickInterval // a founding member that starts late passes through these states
	switch obstacle := w.applicant.obstacle(r, s); {
	case w.env.WhyNotForm != "" && r.Phase == identity.Empty && s.State == identity.Forming:
		raise(problems.Joining, self, fmt.Sprintf("node %s is in no cluster yet: %s", w.env.Cluster.Name(self), w.env.WhyNotForm))
	case s.State == identity.Gathering && time.Since(w.since) >= w.env.Timing.Forming():
		raise(problems.Rejoining, self, fmt.Sprintf("node %s has no data and does not vote: %s", w.env.Cluster.Name(self), obstacle))
	case s.State == identity.Excluded && s.Unrecoverable:
		raise(problems.StaleData, self, fmt.Sprintf("node %s does not vote: while it was away, other members went on with a restored "+
			"copy. It may hold the only copy of confirmed messages, and keeps them. To give them up, "+fencing.DiscardRemedy+". "+
			"Do not empty the other members: there is no way yet to go on from this node's data. %s",
			w.env.Cluster.Name(self), noRecoveryText))
	case s.State == identity.Excluded:
		raise(problems.StaleData, self, fmt.Sprintf("node %s does not vote: while it was away, other members went on with a restored "+
			"copy, as node %s shows. It may hold the only copy of confirmed messages, and keeps them. %s",
			w.env.Cluster.Name(self), w.env.Cluster.Name(s.Witness),
			fencing.ConflictRemedy))
	case s.State == identity.RestoreRefused:
		raise(problems.StaleData, self, fmt.Sprintf("node %s is a restored copy, and node %s does not accept that. Restart node %[2]s too "+
			"with the file %s in its directory", w.env.Cluster.Name(self), w.env.Cluster.Name(s.Witness), datadir.RestoredFile))
	case blocked != "":
		raise(problems.StaleData, self, w.describeLoss(r)+". "+blocked)
	case s.State == identity.Stranded && !r.Blank():
		raise(problems.StaleData, self, w.describeLoss(r)+". It keeps its data, and cannot rejoin: "+obstacle)
	case w.failed != nil && s.State != identity.Voting:
		raise(problems.Rejoining, self, fmt.Sprintf("node %s does not vote, since it cannot write to its directory: %v",
			w.env.Cluster.Name(self), w.failed))
	case (s.State == identity.Stranded || s.State == identity.Rejoinable) && lasts:
		raise(problems.Rejoining, self, w.describeLoss(r)+". It rejoins by itself: "+obstacle)
	}
	if s.HasDuplicate && s.State != identity.Displaced { // the duplicate process learns this from the members that refuse it
		raise(problems.DuplicateNode, self, fmt.Sprintf("another process runs as node %s, and the members refuse it. Stop that process: %s",
			w.env.Cluster.Name(self), fencing.DuplicateCause(w.env.Joins)))
	}
	decisions := map[uint64]identity.Decision{}
	w.env.Identity.Consult(func(rules *identity.Node) {
		for _, id := range w.env.Cluster.PeerIDs() {
			decisions[id] = rules.Standing(id)
		}
	})
	names := w.env.Cluster.Names()
	for id, decision := range decisions {
		if kind, text := fencing.DescribeOutsider(names, id, decision); kind != "" {
			raise(kind, id, text)
		}
	}
	for key := range w.raised {
		if !raised[key] {
			w.env.Problems.Clear(key.Kind, key.Node)
		}
	}
	w.raised = raised
}

// describeLoss says why the node has to rejoin.
func (w *watcher) describeLoss(r identity.Record) string {
	why := fmt.Sprintf("its directory is an old copy, and lacks what node %s remembers of it", w.env.Cluster.Name(r.Witness))
	switch {
	case r.Blank():
		why = "its directory is empty, and the cluster exists already"
	case r.Cause == identity.Corrupt:
		why = fmt.Sprint(w.starter.corrupt)
	case r.Cause == identity.Superseded:
		why = fmt.Sprintf("node %s knows that its directory was replaced", w.env.Cluster.Name(r.Witness))
	case r.Cause == identity.Unused:
		why = "the other members have formed the cluster without it"
	}
	return fmt.Sprintf("node %s does not vote: %s", w.env.Cluster.Name(r.Node), why)
}
