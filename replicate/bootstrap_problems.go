package replicate

import (
	"fmt"
	"time"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// What a node says while it, or another member, does not vote.

// recoverText is the remedy if too many members have lost data for one of them to rejoin.
const recoverText = "If the data of a majority is permanently lost, stop all nodes, create the file " + restoredFile + " in the " +
	"directory of each, and start them all: the cluster then goes on from the most complete copy of each Raft group. " +
	"If two nodes are corrupt, empty a corrupt directory first"

// choiceText has both remedies for a node whose data cannot be merged with that of the others.
const choiceText = "To give up that node's messages, stop it and call replicate.Replace. To keep them and give up the other members' " +
	"instead, stop all nodes, move the others' data out of their directories, create the file " + restoredFile + " in the directory of " +
	"each node, and start them all; that works only if the others have never rejoined or been replaced"

// noRecoveryText takes the place of a remedy with RESTORED where that cannot work.
const noRecoveryText = "An empty directory cannot stand in for a node that has rejoined or was replaced before, and too many have, so " +
	"the file " + restoredFile + " does not help"

// announce logs the states that are no problem yet.
func (w *rosterWatch) announce(r identity.Record, s identity.Status) {
	switch log := w.n.cfg.Logger; {
	case s.State == identity.Gathering:
		log.Info("this node has no data, and waits for a majority of the members to form a cluster")
	case s.State == identity.Forming && r.Phase == identity.Empty:
		log.Info("a majority of the members has no data, and forms a new cluster unless another member has some",
			"wait", w.n.cfg.formWait())
	case s.State == identity.Voting && !w.n.running():
		log.Info("this node is a member of the cluster", "cluster", fmt.Sprintf("%016x", r.Cluster))
	}
}

// report raises and clears the problems about the data of the members. blocked is the result of hindrance.
func (w *rosterWatch) report(r identity.Record, s identity.Status, blocked string) {
	t, self, raised := w.n.transport, w.n.cfg.NodeID, map[problemKey]bool{}
	raise := func(kind problemKind, node uint64, text string) {
		raised[problemKey{kind, node}] = true
		t.problems.raise(kind, node, text)
	}
	lasts := !r.Blank() || time.Since(w.since) >= 2*rosterTick // a founding member that starts late passes through these states
	switch obstacle := w.application.obstacle(r, s); {
	case s.State == identity.Gathering && time.Since(w.since) >= w.n.cfg.formWait():
		raise(problemRejoining, self, fmt.Sprintf("node %d has no data and does not vote: %s", self, obstacle))
	case s.State == identity.Excluded && s.Unrecoverable:
		raise(problemStaleData, self, fmt.Sprintf("node %d does not vote: while it was away, other members went on with a restored "+
			"copy. It may hold the only copy of confirmed messages, and keeps them. To give them up, stop it and call replicate.Replace. "+
			"Do not empty the other members: there is no way yet to go on from this node's data. %s", self, noRecoveryText))
	case s.State == identity.Excluded:
		raise(problemStaleData, self, fmt.Sprintf("node %d does not vote: while it was away, other members went on with a restored "+
			"copy, as node %d shows. It may hold the only copy of confirmed messages, and keeps them. %s", self, s.Witness, choiceText))
	case s.State == identity.Unpardoned:
		raise(problemStaleData, self, fmt.Sprintf("node %d is a restored copy, and node %d does not accept that. Restart node %[2]d too "+
			"with the file %s in its directory", self, s.Witness, restoredFile))
	case blocked != "":
		raise(problemStaleData, self, w.loss(r)+". "+blocked)
	case s.State == identity.Stranded && !r.Blank():
		raise(problemStaleData, self, w.loss(r)+". It keeps its data, and cannot rejoin: "+obstacle)
	case w.failed != nil && s.State != identity.Voting:
		raise(problemRejoining, self, fmt.Sprintf("node %d does not vote, since it cannot write to its directory: %v", self, w.failed))
	case (s.State == identity.Stranded || s.State == identity.Rejoinable) && lasts:
		raise(problemRejoining, self, w.loss(r)+". It rejoins by itself: "+obstacle)
	}
	if s.Rival && s.State != identity.Displaced { // the other process hears it from the members that refuse it
		raise(problemDuplicateNode, self, fmt.Sprintf("another process runs as node %d, and the members refuse it. Stop that process: %s",
			self, t.cfg.duplicateCause()))
	}
	verdicts := map[uint64]identity.Verdict{}
	t.consult(func(rules *identity.Node) {
		for id := range t.remotes() {
			verdicts[id] = rules.Standing(id)
		}
	})
	for id, verdict := range verdicts {
		if kind, text := outsider(id, verdict); kind != "" {
			raise(kind, id, text)
		}
	}
	for key := range w.raised {
		if !raised[key] {
			t.problems.clear(key.kind, key.node)
		}
	}
	w.raised = raised
}

func (c Config) duplicateCause() string {
	if c.joins() {
		return "its directory is a clone. Empty that directory to add a new node"
	}
	return "its directory is a clone, or its NodeID is wrong"
}

// outsider describes a member whose data must not vote. kind is empty for other verdicts.
func outsider(node uint64, verdict identity.Verdict) (kind problemKind, text string) {
	const more = ". Its own log says what it waits for"
	switch verdict {
	case identity.Rejoining:
		return problemRejoining, fmt.Sprintf("node %d has lost data, and does not vote until it has rejoined"+more, node)
	case identity.Outdated:
		return problemRejoining, fmt.Sprintf("node %d has an old copy of its data, and does not vote until it has rejoined"+more, node)
	case identity.Conflicting:
		return problemStaleData, fmt.Sprintf("the data of node %d conflicts with the majority's, and may hold the only copy of "+
			"confirmed messages. %s", node, choiceText)
	case identity.Accepted, identity.Undecided, identity.Duplicate, identity.OtherCluster:
	}
	return "", ""
}

// loss says why the node has to rejoin.
func (w *rosterWatch) loss(r identity.Record) string {
	why := fmt.Sprintf("its directory is an old copy, and lacks what node %d remembers of it", r.Witness)
	switch {
	case r.Blank():
		why = "its directory is empty, and the cluster exists already"
	case r.Cause == identity.Corrupt:
		why = fmt.Sprint(w.n.entry.corrupt)
	case r.Cause == identity.Superseded:
		why = fmt.Sprintf("node %d knows that its directory was replaced", r.Witness)
	case r.Cause == identity.Unused:
		why = "the other members have formed the cluster without it"
	}
	return fmt.Sprintf("node %d does not vote: %s", r.Node, why)
}

// obstacle says what a node that has to rejoin is waiting for.
func (a *application) obstacle(r identity.Record, s identity.Status) string {
	voters := len(a.t.voters())
	majority, recoverText := voters/2+1, recoverText
	if a.t.cfg.joins() {
		recoverText = "If the data of a majority is permanently lost, see replicate.Recover"
		s.Unrecoverable = false
	}
	var refused string
	for id := range a.t.remotes() {
		if v := a.t.peers.view(id); v.contact == contactRefused && v.refusal != nil {
			refused = "; " + v.refusal.Text
		}
	}
	switch {
	case s.State == identity.Displaced:
		return fmt.Sprintf("node %d reaches another process that runs as node %d. Stop that one first, or correct NodeID and Members",
			s.Witness, r.Node)
	case s.State == identity.Gathering:
		return fmt.Sprintf("it needs %d of the %d members to form a new cluster, or the others to admit it. Start them%s",
			majority, voters, refused)
	case s.State == identity.Stranded && s.Unrecoverable:
		return "too few members have data to admit it. Put the original volumes back, or copies from after their last rejoin; without " +
			"them this state has no remedy yet. " + noRecoveryText
	case s.State == identity.Stranded && voters < 3:
		return "one member of two cannot admit the other. Put the right volume back. " + recoverText
	case s.State == identity.Stranded && len(s.Voters) < majority:
		return fmt.Sprintf("it takes %d other members with good data to admit it, and it reaches %d%s. Start the missing members, or put "+
			"their original volumes back. %s", majority, len(s.Voters), refused, recoverText)
	case s.State == identity.Stranded:
		return "no member can admit it: their brokers are not open, the cluster has not started the feature any_node yet, or they " +
			"run an earlier release and know another address for it"
	case len(a.failed) > 0:
		return fmt.Sprintf("last answers by node: %v", a.failed)
	case s.State == identity.Rejoinable && !s.Reached:
		return fmt.Sprintf("the others know another address for it, and it takes that place when nothing has answered there for %v",
			a.moveGrace())
	case s.State == identity.Rejoinable:
		return "it asks the others to admit it"
	}
	return fmt.Sprintf("not all members have answered, or they still try to reach another process as node %d%s", r.Node, refused)
}
