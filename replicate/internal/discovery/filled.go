package discovery

import (
	"fmt"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// This file decides when a directory that Import, Restore or Recover has filled becomes a cluster.
//
// The node begins only after a survey that it started while it did not announce Standing.Waits. Nodes that ignore a waiting node listen
// before they survey, so of two nodes that can reach each other at least one sees the other.

// judgeFilled is judge for a filled directory without a member table.
func (a *Arbiter) judgeFilled(s surveyResult) error {
	own := a.own()
	if a.env.Cluster.Held() == "" || own.YieldedTo != 0 {
		return nil // the first table is on its way, or the process is ending
	}
	obstacle := a.obstacleWithoutID(s)
	if id := own.Restored.ID; id != "" {
		for _, r := range s.replies {
			if r.Table != nil && r.Table.Restored.ID == id && r.Table.Cluster != own.Cluster {
				return a.yieldToRestored(r)
			}
		}
		obstacle = a.obstacleWithID(own, s)
	}
	a.change(func(s *membership.Standing) {
		s.Waits = obstacle != ""
		s.Restored.At = time.Now().UnixMilli()
	})
	switch {
	case obstacle != "" && time.Since(a.began) >= a.env.Timing.Forming():
		a.hold(problems.Joining, "its restored data waits for the other nodes", obstacle)
	case obstacle != "" || own.Waits:
		a.hold("", "its restored data waits for the other nodes", "")
	default:
		a.release()
	}
	return nil
}

// yieldToRestored makes the next start join the cluster of a reply. A node that has lost its volume and was filled again recovers so.
func (a *Arbiter) yieldToRestored(to transport.Reply) error {
	yielded := datadir.Yielded{To: to.Table.Cluster, Address: to.Address, Unused: true}
	if err := yielded.Write(a.env.Dir); err != nil {
		return datadir.StoreError(err)
	}
	a.setYielded(yielded)
	return fmt.Errorf("%w: the cluster with Config.RestoreID %q exists already, at %q. The node then joins that cluster, in place of "+
		"restoring a second one", ErrStartAgain, to.Table.Restored.ID, to.Address)
}

// otherData describes a node with other data, beside which a filled directory must not become a cluster. It returns "" if there is none.
func otherData(s surveyResult) string {
	for _, r := range s.replies {
		if r.Seeker == nil {
			return fmt.Sprintf("this directory holds a new cluster, but Config.Join leads to a node with other data at %q. Import, "+
				"restore or recover on one instance only, and start the others with empty directories, or give all nodes one "+
				"Config.RestoreID", r.Address)
		}
	}
	return ""
}

// obstacleWithoutID returns why a directory without a Config.RestoreID does not become a cluster yet, or "". Such a node serves alone, so
// it cannot wait for the others. It only gives DNS some time to list them.
func (a *Arbiter) obstacleWithoutID(s surveyResult) string {
	if other := otherData(s); other != "" {
		return other
	}
	if s.hasNames && len(s.listed) < a.env.Expect && time.Since(a.began) < timing.StartGrace {
		return fmt.Sprintf("DNS lists %d of the %d nodes that Config.Expect asks for, and the others may have older data. It waits up to "+
			"%v for them", len(s.listed), a.env.Expect, timing.StartGrace)
	}
	return ""
}

// obstacleWithID is obstacleWithoutID for a directory with a Config.RestoreID. The conditions are those of forming a cluster, since nothing
// else tells a first restore from the repetition on a node that has lost its volume.
func (a *Arbiter) obstacleWithID(own membership.Standing, s surveyResult) string {
	id, met := own.Restored.ID, 1
	for _, r := range s.replies {
		switch o := r.Standing; {
		case r.Seeker != nil && r.Seeker.Left == id:
			return fmt.Sprintf("the node at %q has been in the cluster with Config.RestoreID %q, so that cluster exists already. Start "+
				"its members; to restore again, use a new id", r.Address, id)
		case r.Seeker != nil && (r.Seeker.RestoreID == id || r.Seeker.RestoreID == ""):
			met++
		case r.Seeker != nil, o != nil && o.YieldedTo != 0 && o.Restored.ID != id:
		case o == nil || o.Restored.ID != id:
			return fmt.Sprintf("the node at %q has the data of another cluster. Start it with Config.RestoreID %q, or stop it",
				r.Address, id)
		case !o.Waits || o.Cluster < own.Cluster:
			return fmt.Sprintf("the node at %q was filled for Config.RestoreID %q too, and goes first", r.Address, id)
		default:
			met++
		}
	}
	switch {
	case len(s.missing) > 0:
		return fmt.Sprintf("a restored cluster begins only when every address in Config.Join answers, since any of them may be of a "+
			"cluster with the same jobs, and %s. Start the missing instances, or correct the Config", strings.Join(s.missing, ", and "))
	case met < a.env.Expect:
		return fmt.Sprintf("%d of the %d nodes that Config.Expect asks for have met. Start the others with Config.RestoreID %q",
			met, a.env.Expect, id)
	case time.Since(a.began) < 4*a.env.Timing.Election():
		return "members of an earlier cluster get a moment to call"
	}
	return ""
}
