package bootstrap

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// applicant asks the other members to admit a new replica of this node. One goroutine uses it.
type applicant struct {
	env RejoinEnv
	// replica is the replica id that the node asks for. It is never stored before it is admitted, because a copy of the directory would ask
	// for the same id again.
	replica      uint64
	since        time.Time // when the node became Rejoinable
	hadDuplicate bool      // it has run beside another process with its node id
	retryAt      time.Time
	failed       map[uint64]error
}

// RejoinEnv is what a process needs in order to ask for admission.
type RejoinEnv struct {
	NodeID    uint64
	Joins     bool // the node finds its cluster by Config.Join
	Timing    timing.Timeouts
	Cluster   *clustermap.Map
	Peers     *peers.Table
	Transport *transport.Transport
	Identity  *fencing.Tracker
}

func (s *Starter) newApplicant() applicant {
	return applicant{env: RejoinEnv{
		NodeID: s.env.NodeID, Joins: s.env.Joins, Timing: s.env.Timing,
		Cluster: s.env.Cluster, Peers: s.env.Peers, Transport: s.env.Transport, Identity: s.env.Identity,
	}}
}

// moveGrace returns how long a member must have been unreachable before a process at another address may take its place, since the member
// may just be restarting. A process that has run at the same time as the member is more likely a mistake than a successor, so it waits much
// longer.
func (a *applicant) moveGrace() time.Duration {
	if a.hadDuplicate {
		return 120 * a.env.Timing.Election()
	}
	return 10 * a.env.Timing.Election()
}

// mayAsk reports whether the members may be asked now.
func (a *applicant) mayAsk(s identity.Status) bool {
	now := time.Now()
	if s.State != identity.Rejoinable {
		a.since = time.Time{}
		a.hadDuplicate = a.hadDuplicate || s.State == identity.Displaced
		return false
	}
	a.since = cmp.Or(a.since, now)
	return !now.Before(a.retryAt) && (s.Reached || now.Sub(a.since) >= a.moveGrace())
}

// try asks the voters for admission, if that is due. If the node is admitted, it returns the owner of the new log and the record of the new
// directory.
//
// One member is enough to admit the node. The others are asked too, because each answers only after it has applied the change. Otherwise
// they could not hold an election with this node if the first member died now. The last request must succeed, because only its reply lists
// all groups that the earlier requests have changed.
func (a *applicant) try(ctx context.Context, s identity.Status) (self datadir.Owner, record identity.Record, admitted bool) {
	if !a.mayAsk(s) {
		return self, record, false
	}
	a.env.Identity.Consult(func(rules *identity.Node) { record = rules.Admitted() })
	a.replica = cmp.Or(a.replica, a.env.NodeID^randid.New()>>32<<32)
	a.failed = map[uint64]error{}
	ask := func(id uint64) {
		var err error
		wanted := datadir.Owner{Node: a.env.NodeID, Replica: a.replica}
		self, err = a.env.Transport.RequestReadmission(ctx, a.env.Cluster.Members()[id], wanted)
		admitted = err == nil
		if !admitted && ctx.Err() == nil {
			a.failed[id] = err
		}
	}
	var willing uint64
	for _, id := range s.Voters {
		ask(id)
		if admitted {
			willing = id
		}
	}
	if !admitted && willing != 0 {
		ask(willing)
	}
	for _, err := range a.failed {
		if err.Error() == transport.ErrOvertaken.Error() {
			a.replica = 0
		}
	}
	a.retryAt = time.Now().Add(a.env.Timing.Election())
	return self, record, admitted
}

// obstacle says what a node that has to rejoin is waiting for.
func (a *applicant) obstacle(r identity.Record, s identity.Status) string {
	voters := len(a.env.Cluster.Voters())
	majority, recoverText := voters/2+1, recoverText
	if a.env.Joins {
		recoverText = "If the data of a majority is permanently lost, see replicate.Recover or bourse-node recover"
		s.Unrecoverable = false
	}
	var refused string
	for _, id := range a.env.Cluster.PeerIDs() {
		if v := a.env.Peers.View(id); v.Contact == peers.Refused && v.Refusal != nil {
			refused = "; " + v.Refusal.Text
		}
	}
	switch {
	case s.State == identity.Displaced:
		return fmt.Sprintf("node %s reaches another process that runs as node %s. Stop that one first, or correct NodeID and Members",
			a.env.Cluster.Name(s.Witness), a.env.Cluster.Name(r.Node))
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
		return "no member can admit it, since their brokers are not open"
	case len(a.failed) > 0:
		var answers []string
		for _, node := range slices.Sorted(maps.Keys(a.failed)) {
			answers = append(answers, fmt.Sprintf("node %s: %v", a.env.Cluster.Name(node), a.failed[node]))
		}
		return "last answers by " + strings.Join(answers, "; ")
	case s.State == identity.Rejoinable && !s.Reached:
		return fmt.Sprintf("the others know another address for it, and it takes that place when nothing has answered there for %v",
			a.moveGrace())
	case s.State == identity.Rejoinable:
		return "it asks the others to admit it"
	}
	return fmt.Sprintf("not all members have answered, or they still try to reach another process as node %s%s",
		a.env.Cluster.Name(r.Node), refused)
}
