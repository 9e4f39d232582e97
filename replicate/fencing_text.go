package replicate

import (
	"fmt"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// choiceText has both remedies for a node whose data cannot be merged with that of the others.
const choiceText = "To give up that node's messages, stop it and call replicate.Replace. To keep them and give up the other members' " +
	"instead, stop all nodes, move the others' data out of their directories, create the file " + restoredFile + " in the directory of " +
	"each node, and start them all; that works only if the others have never rejoined or been replaced"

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

// duplicateCause says why two processes may run as one node, and what helps. joins says whether the cluster uses Config.Join.
func duplicateCause(joins bool) string {
	if joins {
		return "its directory is a clone. Empty that directory to add a new node"
	}
	return "its directory is a clone, or its NodeID is wrong"
}
