package replicate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
)

const (
	// problemGrace is how long a state must last to be a problem, so that a lost ping or an election is none.
	problemGrace = 3 * time.Second
	// These limit the problems in a hello, and their texts as JSON.
	maxToldProblems = 16
	maxToldBytes    = helloMost / 4
)

// healthWatch turns states that last into problems.
type healthWatch struct {
	problems *problems
	grace    time.Duration

	own   map[problemKey]spell
	heard map[problemKey]time.Time // since when another member reports it
}

// spell follows one state.
type spell struct {
	since time.Time // zero: it does not hold
	ended bool      // there was a moment since the start when it did not hold
}

// lasts notes whether a state holds now, and reports whether it has held for long enough to be a problem.
func (w *healthWatch) lasts(key problemKey, holds bool, now time.Time) bool {
	if w.own == nil {
		w.own = map[problemKey]spell{}
	}
	s := w.own[key]
	if !holds {
		s = spell{ended: true}
	} else if s.since.IsZero() {
		s.since = now
	}
	w.own[key] = s
	return holds && (s.ended && now.Sub(s.since) >= w.grace || now.Sub(s.since) >= startGrace)
}

func (w *healthWatch) set(key problemKey, raised bool, text func() string) {
	if raised {
		w.problems.raise(key.kind, key.node, text())
	} else {
		w.problems.clear(key.kind, key.node)
	}
}

// judge raises and clears unreachable, no_majority and at_risk. views are those of the other members.
func (w *healthWatch) judge(c census, views []peerView, now time.Time) {
	found := w.problems.all()
	for _, v := range views {
		key := problemKey{kind: problemUnreachable, node: v.node}
		explained := v.contact == contactRefused &&
			slices.ContainsFunc(found, func(p problem) bool { return p.node == v.node && p.kind != problemUnreachable })
		w.set(key, w.lasts(key, v.contact != contactUp, now) && !explained, func() string { return unreachableText(c.self, v) })
	}
	key, lacks := problemKey{kind: problemNoMajority, node: c.self}, c.voters() < c.majority()
	stops := w.lasts(key, lacks, now)
	w.set(key, stops, func() string { return c.noMajority() + ". Publishes and acks at this node wait. " + c.majorityRemedy() })
	key = problemKey{kind: problemAtRisk, node: 0}
	// A cluster of one promises no more than a single process does. One of two looks redundant and is not, so it is always at risk.
	risks := w.lasts(key, c.seats() > 1 && c.up() <= c.majority() && !stops, now)
	crowded := c.crowdedZone()
	if zoned := w.lasts(problemKey{kind: problemAtRisk, node: c.self}, crowded != "", now); zoned && !risks && !lacks {
		w.problems.raise(key.kind, key.node, crowded)
		return
	}
	w.set(key, risks && (!lacks || slices.ContainsFunc(found, isAtRisk)), c.atRisk)
}

// crowdedZone describes a zone whose loss would stop the cluster, although there are zones enough to survive it; "": there is none.
func (c census) crowdedZone() string {
	voters := map[string]int{}
	for _, m := range c.members {
		if m.Zone != "" {
			voters[m.Zone] = c.count(func(o standing) bool { return o.Zone == m.Zone && !o.spare })
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(voters)) {
		if len(voters) >= 3 && voters[zone] > 1 && c.seats()-voters[zone] < c.majority() {
			return fmt.Sprintf("the loss of zone %q stops the cluster: it has %d of the %d voters. Let one of them leave, so that a spare "+
				"of another zone takes its place, and then add it again", zone, voters[zone], c.seats())
		}
	}
	return ""
}

// majorityRemedy says how to get a majority back. Members that answer need neither a start nor a network.
func (c census) majorityRemedy() string {
	down := c.count(func(m standing) bool { return m.State == engine.MemberDown })
	switch {
	case c.joins:
		return "Start the missing members with their volumes, or repair the network. If the data of a majority is lost for good, " +
			"use replicate.Recover, or bourse-node recover (to get it: git clone https://github.com/boursemq/bourse && " +
			"go install -C bourse/replicate ./cmd/bourse-node)"
	case down == 0:
		return "All members answer; the other problems say why too few of them vote"
	case c.voters()+down < c.seats():
		return "Start the missing members, or repair the network; the other problems say why some that answer do not vote"
	}
	return "Start the missing members, or repair the network"
}

func isAtRisk(p problem) bool { return p.kind == problemAtRisk }

func (c census) atRisk() string {
	if c.seats() == 2 {
		return "one more failure stops the cluster: a cluster of two needs both members. Run three to survive a failure"
	}
	return fmt.Sprintf("one more failure stops the cluster: %d of %d members are up, and a majority is %d%s. "+
		"Stop no other node until they are back", c.up(), c.seats(), c.majority(), c.notUp(0))
}

func unreachableText(self uint64, v peerView) string {
	cause := "it does not answer. Check its machine, its name in DNS, and the network between the two"
	if v.contact == contactGone {
		cause = "its port refuses connections. Start its process, or check the address on which it listens"
	} else if v.contact == contactRefused && v.held() {
		cause = "another node answers there. Start the member with its volume, or remove it"
	} else if v.contact == contactRefused {
		cause = "something answers there, but the handshake fails. Compare the Config of both nodes, and read the log of the other"
	}
	if v.failure != nil {
		cause += fmt.Sprintf(" (%v)", v.failure)
	}
	return fmt.Sprintf("node %d cannot reach node %d at %s: %s", self, v.node, v.address, cause)
}

// listen takes over the problems that other members report. They too must last, since the first hello after a restart or a partition
// still tells of that. The time counts from when this node no longer has the problem itself.
func (w *healthWatch) listen(c census, views []peerView, now time.Time) {
	since, lasting := map[problemKey]time.Time{}, map[problemKey]engine.Problem{}
	own := map[problemKey]bool{}
	for _, p := range w.problems.all() {
		own[problemKey{kind: p.kind, node: p.node}] = true
	}
	for _, v := range views {
		if v.hello == nil || v.earlier || v.contact != contactUp {
			continue
		}
		told := v.hello.Progress.Problems
		for _, p := range told[:min(len(told), maxToldProblems)] {
			if c.count(func(m standing) bool { return m.Node == p.Node }) == 0 {
				p.Node = 0
			}
			key := problemKey{kind: p.Kind, node: p.Node}
			if _, had := since[key]; had || own[key] || !p.Kind.wellFormed() {
				continue
			}
			since[key] = cmp.Or(w.heard[key], now)
			if now.Sub(since[key]) >= w.grace {
				text := printable(p.Text, maxProblemBytes)
				lasting[key] = engine.Problem{Kind: string(p.Kind), Node: p.Node, Reporter: v.node, Text: text}
			}
		}
	}
	w.heard = since
	w.problems.hear(lasting)
}
