package embedded

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// maxReportedQueues limits the queues of one group that the text of a plan names.
const maxReportedQueues = 50

// revivalReport returns the text of a plan. refusals are for the stopped shards that the plan leaves out.
func revivalReport(groups []engine.GroupRevival, refusals []*engine.InvalidError, cluster logapi.Report) (text []string) {
	names, parks := engine.NamesOf(cluster.Members), false
	for _, g := range groups {
		text = append(text, describeReplicas(g, names), describeQueues(g.Queues), describeLoss(g, names), describeRepeats(g))
		parks = parks || slices.ContainsFunc(g.Queues, func(q engine.RevivedQueue) bool { return q.Name == model.ParkingQueue })
	}
	for _, refusal := range refusals {
		text = append(text, "Some shards stay stopped: the queue "+refusal.Reason+".")
	}
	if parks {
		text = append(text, "The parking queue also holds all flows. Flows that began after that time are lost, and the others go back to "+
			"it: their steps may run again, and a step whose result is lost fails.")
	} else {
		text = append(text, "A step of a flow fails if its job is lost.")
	}
	text = append(text, "Calls that wait for these queues fail, and their subscriptions end; workers continue by themselves. If a missing "+
		"node returns, it writes its old replica to a backup file in its directory, and takes no further part with it.")
	if cluster.MovesPaused {
		return append(text, "Moves are paused, so the queues have only one replica until moves are resumed.")
	}
	return append(text, "The queues have only one replica until the cluster has rebuilt the others.")
}

func describeReplicas(g engine.GroupRevival, names engine.NodeNames) string {
	text := fmt.Sprintf("Raft group %d continues from its replica on node %s.", g.Group, names.Of(g.Survivor))
	if g.Begun {
		text += " A revival of this group has begun already, and continues while its survivor is up. The missing replicas take no part" +
			" even if their nodes return. To keep what they have, start those nodes and at once ask for a new plan."
	} else if len(g.Missing) > 0 {
		text += fmt.Sprintf(" It gives up the missing replicas on %s. If those nodes can be started with their volumes, do that instead: "+
			"it loses nothing.", names.List(g.Missing))
	}
	if len(g.Behind) > 0 {
		text += fmt.Sprintf(" The replicas on %s have nothing more, and are replaced.", names.List(g.Behind))
	}
	return text
}

func describeQueues(queues []engine.RevivedQueue) string {
	var all []string
	for _, q := range queues[:min(len(queues), maxReportedQueues)] {
		counts := fmt.Sprintf("%d ready, %d unacked, %d delayed and %d dying", q.Ready, q.Unacked, q.Delayed, q.Dying)
		all = append(all, fmt.Sprintf("%q with %s", q.Name, counts))
	}
	if more := len(queues) - maxReportedQueues; more > 0 {
		all = append(all, fmt.Sprintf("and %d more", more))
	}
	return "Revived together: " + strings.Join(all, "; ") + "."
}

func describeLoss(g engine.GroupRevival, names engine.NodeNames) string {
	since := "at any time, since node " + names.Of(g.Survivor) + " has applied no command"
	if !g.LastActive.IsZero() {
		since = fmt.Sprintf("after %s, when node %s applied its last command", g.LastActive.UTC().Format(time.RFC3339), names.Of(g.Survivor))
	}
	known := "No running node has seen a command that is lost, but the missing nodes may have."
	if g.KnownLost > 0 {
		known = fmt.Sprintf("Commands that are certainly lost, such as publishes and acks: at least %d.", g.KnownLost)
	}
	return fmt.Sprintf("May be lost: the messages and changes that were confirmed %s. %s", since, known)
}

func describeRepeats(g engine.GroupRevival) string {
	unacked := 0
	for _, q := range g.Queues {
		unacked += q.Unacked
	}
	text := fmt.Sprintf("May be delivered again: the unacked messages (%d), and those that were acked, cancelled or dead-lettered after "+
		"that time.", unacked)
	if g.Unapplied > 0 {
		text += fmt.Sprintf(" Commands at the end of the log that are kept, and are not in these counts: %d.", g.Unapplied)
	}
	return text
}
