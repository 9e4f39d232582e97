package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

const (
	// problemGrace is how long a state must last to become a problem, so that a lost ping or an election raises none.
	problemGrace = 3 * time.Second
	// These limit the number of problems in a hello, and the total size of their texts as JSON.
	maxReportedProblems = 16
	MaxReportedBytes    = peers.MaxHelloBytes / 4
)

// problemWatch raises a problem for each bad state that lasts.
type problemWatch struct {
	problems *problems.List
	grace    time.Duration

	excuses Excuses
	own     map[problems.Key]streak
	heard   map[problems.Key]time.Time // since when another member reports it
}

// streak records for how long a bad state has held without a break.
type streak struct {
	since time.Time // zero while the state does not hold
	ended bool      // the state has been absent at some time since the node started
}

// hasLasted records whether a state holds now, and reports whether it has held for long enough to be a problem. A state that has held ever
// since the start gets the longer timing.StartGrace.
func (w *problemWatch) hasLasted(key problems.Key, holds bool, now time.Time) bool {
	if w.own == nil {
		w.own = map[problems.Key]streak{}
	}
	s := w.own[key]
	if !holds {
		s = streak{ended: true}
	} else if s.since.IsZero() {
		s.since = now
	}
	w.own[key] = s
	return holds && (s.ended && now.Sub(s.since) >= w.grace || now.Sub(s.since) >= timing.StartGrace)
}

func (w *problemWatch) set(key problems.Key, raised bool, text func() string) {
	if raised {
		w.problems.Raise(key.Kind, key.Node, text())
	} else {
		w.problems.Clear(key.Kind, key.Node)
	}
}

// raiseOwn raises and clears unreachable, no_majority and at_risk. views are those of the other members.
func (w *problemWatch) raiseOwn(c census, views []peers.View, now time.Time) {
	found, excused := w.problems.All(), w.excuses.Update(c.members, now)
	for _, v := range views {
		key := problems.Key{Kind: problems.Unreachable, Node: v.Node}
		absent := v.Contact != peers.Up && !excused[v.Node]
		explained := v.Contact == peers.Refused &&
			slices.ContainsFunc(found, func(p problems.Problem) bool { return p.Node == v.Node && p.Kind != problems.Unreachable })
		w.set(key, w.hasLasted(key, absent, now) && !explained, func() string { return c.unreachableText(v) })
	}
	key, lacks := problems.Key{Kind: problems.NoMajority, Node: c.self}, c.votingCount() < c.majority()
	stops := w.hasLasted(key, lacks, now)
	w.set(key, stops, func() string { return c.noMajority() + ". Publishes and acks at this node wait. " + c.majorityRemedy() })
	key = problems.Key{Kind: problems.AtRisk, Node: 0}
	// A cluster of one promises no more than a single process does. A cluster of two looks redundant but is not, so it is always at risk.
	orderly := c.voterCount() > 2 && c.count(func(m Member) bool { return !m.spare && m.State != engine.MemberUp && !excused[m.Node] }) == 0
	risks := w.hasLasted(key, c.voterCount() > 1 && c.up() <= c.majority() && !stops && !orderly, now)
	crowded := c.crowdedZone()
	if zoned := w.hasLasted(problems.Key{Kind: problems.AtRisk, Node: c.self}, crowded != "", now); zoned && !risks && !lacks {
		w.problems.Raise(key.Kind, key.Node, crowded)
		return
	}
	w.set(key, risks && (!lacks || slices.ContainsFunc(found, isAtRisk)), c.atRisk)
}

// crowdedZone describes a zone whose loss would stop the cluster, although there are enough zones to avoid that. It returns "" if there is
// no such zone.
func (c census) crowdedZone() string {
	voters := map[string]int{}
	for _, m := range c.members {
		if m.Zone != "" {
			voters[m.Zone] = c.count(func(o Member) bool { return o.Zone == m.Zone && !o.spare })
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(voters)) {
		if len(voters) >= 3 && voters[zone] > 1 && c.voterCount()-voters[zone] < c.majority() {
			return fmt.Sprintf("the loss of zone %q stops the cluster: it has %d of the %d voters. A spare of another zone takes over a "+
				"vote once it has been up for a while. If that does not happen, let one of them leave, and then add it again",
				zone, voters[zone], c.voterCount())
		}
	}
	return ""
}

// majorityRemedy says how to get a majority back. If all members answer, it does not advise starting them or repairing the network.
func (c census) majorityRemedy() string {
	down := c.count(func(m Member) bool { return m.State == engine.MemberDown })
	switch {
	case c.joins:
		return "Start the missing members with their volumes, or repair the network. If the data of a majority is lost for good, " +
			"use replicate.Recover, or bourse-node recover (to get it: git clone https://github.com/boursemq/bourse && " +
			"go install -C bourse/replicate ./cmd/bourse-node)"
	case down == 0:
		return "All members answer; the other problems say why too few of them vote"
	case c.votingCount()+down < c.voterCount():
		return "Start the missing members, or repair the network; the other problems say why some that answer do not vote"
	}
	return "Start the missing members, or repair the network"
}

func isAtRisk(p problems.Problem) bool { return p.Kind == problems.AtRisk }

func (c census) atRisk() string {
	if c.voterCount() == 2 {
		return "one more failure stops the cluster: a cluster of two needs both members. Run three to survive a failure"
	}
	return fmt.Sprintf("one more failure stops the cluster: %d of %d members are up, and a majority is %d%s. "+
		"Stop no other node until they are back", c.up(), c.voterCount(), c.majority(), c.notUp(0))
}

func (c census) unreachableText(v peers.View) string {
	cause := "it does not answer. Check its machine, its name in DNS, and the network between the two"
	if v.Contact == peers.Gone {
		cause = "its port refuses connections. Start its process, or check the address on which it listens"
	} else if v.Contact == peers.Refused && v.IsHeld() {
		cause = "another node answers there. Start the member with its volume, or remove it"
	} else if v.Contact == peers.Refused {
		cause = "something answers there, but the handshake fails. Compare the Config of both nodes, and read the log of the other"
	}
	if v.Failure != nil {
		cause += fmt.Sprintf(" (%v)", v.Failure)
	}
	return fmt.Sprintf("node %s cannot reach node %s at %s: %s", c.names.Of(c.self), c.names.Of(v.Node), v.Address, cause)
}

// adoptReported shows the problems that other members report. These too must last for the grace period, since the first hello after a
// restart or a partition still reports that event. The period begins when this node no longer has the problem itself.
func (w *problemWatch) adoptReported(c census, views []peers.View, now time.Time) {
	since, lasting := map[problems.Key]time.Time{}, map[problems.Key]engine.Problem{}
	own := map[problems.Key]bool{}
	for _, p := range w.problems.All() {
		own[problems.Key{Kind: p.Kind, Node: p.Node}] = true
	}
	for _, v := range views {
		if v.Hello == nil || v.Contact != peers.Up {
			continue
		}
		reported := v.Hello.Progress.Problems
		for _, p := range reported[:min(len(reported), maxReportedProblems)] {
			if c.count(func(m Member) bool { return m.Node == p.Node }) == 0 {
				p.Node = 0
			}
			key := problems.Key{Kind: p.Kind, Node: p.Node}
			if _, had := since[key]; had || own[key] || !p.Kind.Valid() {
				continue
			}
			since[key] = cmp.Or(w.heard[key], now)
			if now.Sub(since[key]) >= w.grace {
				text := problems.Printable(p.Text, problems.MaxTextBytes)
				lasting[key] = engine.Problem{Kind: string(p.Kind), Node: p.Node, Reporter: v.Node, Text: text}
			}
		}
	}
	w.heard = since
	w.problems.SetReported(lasting)
}
