//go:build linux

package faults

// The faults that break only a part of the network between the nodes: some links, their large packets, or single connections.

import (
	"cmp"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// shape says which links of a cluster are broken.
type shape string

const (
	oneLink  shape = "one link"
	bridge   shape = "bridge"   // two sides reach each other only through one node
	ring     shape = "ring"     // each node is linked to two others
	star     shape = "star"     // all are linked only to one
	chain    shape = "chain"    // a ring with a gap, whose ends have no relay from four nodes on
	oneNode  shape = "one node" // all its links
	allLinks shape = "all links"
	anyLinks shape = "any links"
)

// link is a pair of nodes.
type link [2]*member

// drawLinks returns the links that a shape breaks. The first node of the shape is at the end of one of them, and is often a leader.
func (r *run) drawLinks(s shape) (broken []link) {
	first := r.anyBroker()
	nodes := append([]*member{first}, r.some(len(r.brokers())-1, without(r.brokers(), first))...)
	last := len(nodes) - 1
	odds := pick(r, 2, 3)
	breaks := map[shape]func(a, b int) bool{
		oneLink:  func(a, b int) bool { return a == 0 && b == 1 },
		bridge:   func(a, b int) bool { return a < last/2 && b >= last/2 && b != last },
		ring:     func(a, b int) bool { return b-a != 1 && b-a != last || last == 2 && b-a == last }, // a ring of three lacks no link
		star:     func(_, b int) bool { return b != last },
		chain:    func(a, b int) bool { return b-a != 1 },
		oneNode:  func(a, _ int) bool { return a == 0 },
		allLinks: func(int, int) bool { return true },
		anyLinks: func(_, b int) bool { return b == 1 || r.oneIn(odds) },
	}[s]
	for b := range nodes {
		for a := range b {
			if breaks(a, b) {
				broken = append(broken, link{nodes[a], nodes[b]})
			}
		}
	}
	r.current.victims = []*member{first}
	return broken
}

// drawWatchedDuration is mostly long enough for a watch, and sometimes for TCP's backoff to grow to a minute.
func (r *run) drawWatchedDuration() time.Duration {
	return cmp.Or(r.Duration, pick(r, 0, rerouteLimit, rerouteLimit, 5*lease)+r.draw(rerouteLimit))
}

func (r *run) breakLinks() {
	s := cmp.Or(r.Shape, pick(r, oneLink, oneLink, bridge, ring, star, chain, anyLinks, anyLinks))
	all := []history.Defect{history.Silent, history.Refusing, history.DropsLarge}
	kinds := pick(r, all[:1], all[:1], all[1:2], all)
	r.breakFor(r.drawWatchedDuration(), r.drawDefects(s, kinds...))
}

func (r *run) dropLargePackets() {
	s := cmp.Or(r.Shape, pick(r, oneLink, oneLink, bridge, ring, oneNode, allLinks, anyLinks))
	kind := history.DropsLarge
	if r.oneIn(2) && r.has(virtual) {
		kind = history.DropsJumbo
	}
	r.breakFor(r.drawWatchedDuration(), r.drawDefects(s, kind))
}

// drawDefects gives each link of a shape one of some defects, in both directions or in one.
func (r *run) drawDefects(s shape, kinds ...history.Defect) defects {
	r.sayf("the shape is %q", s)
	broken := defects{}
	mixed := r.oneIn(2) && r.Shape == ""
	for _, l := range r.drawLinks(s) {
		defect := cmp.Or(r.Defect, pick(r, kinds...))
		ways := []link{l, {l[1], l[0]}}
		if mixed && r.oneIn(2) {
			ways = []link{pick(r, ways...)}
		}
		for _, way := range ways {
			r.sayf("the route from %v to %v %s", way[0], way[1], defect)
			broken[routeOf(way[0], way[1])] = defect
		}
	}
	return broken
}

// breakFor breaks some routes for a time, and watches the service meanwhile.
func (r *run) breakFor(d time.Duration, broken defects) {
	r.current.looksDead = refusesSeveral(broken)
	w := r.newWatch(d)
	r.outvote(r.current.victims) // the canaries may have new groups
	restore := r.breakRoutes(broken)
	w.last()
	restore()
	w.end(time.Now())
}

// refusesSeveral reports whether a machine refuses two others, which may be a majority.
func refusesSeveral(broken defects) bool {
	for a, first := range broken {
		for b, second := range broken {
			if a != b && a.to == b.to && first == history.Refusing && second == history.Refusing {
				return true
			}
		}
	}
	return false
}

// loseConnections is a NAT or a firewall that forgets one flow between two nodes, some of them, or all. Nothing repairs that.
func (r *run) loseConnections() {
	links := r.drawLinks(cmp.Or(r.Shape, pick(r, oneLink, oneLink, oneNode, anyLinks)))
	oneIn := pick(r, 0, 2, 2, 1)
	w := r.newWatch(max(r.drawWatchedDuration(), rerouteLimit))
	for _, l := range links {
		open := append(r.world.RaftConnections(l[0].args.IP, l[1].args.IP), r.world.RaftConnections(l[1].args.IP, l[0].args.IP)...)
		sure := r.random.IntN(max(len(open), 1))
		for i, c := range open {
			if i == sure || oneIn > 0 && r.oneIn(oneIn) {
				r.sayf("lose connection %d of %d between %v and %v", i+1, len(open), l[0], l[1])
				c.Lose()
			}
		}
	}
	w.last()
	w.end(time.Now())
}

// breakLinksUnderLoad is a scenario in which five voters have one broken link, a bridge and a ring, each for Duration. Its figures are the
// longest times that a node was without a confirm and without a delivery, and the leases that were lost.
func (r *run) breakLinksUnderLoad() {
	r.planSteadyLoad(bourse.Dedup{})
	r.plan.Pace = 25 * time.Millisecond
	r.provide()
	r.voters = len(r.members)
	for _, m := range r.members {
		m.args.Config.Expect = r.voters
	}
	r.startLoad()
	for i, s := range []shape{oneLink, bridge, ring} {
		r.Shape = s
		r.inflictNumber(i, fault{name: string(s), alone: true, run: (*run).measureBrokenLinks})
	}
	r.finish()
}

func (r *run) measureBrokenLinks() {
	r.breakFor(r.Duration, r.drawDefects(r.Shape, history.Silent))
	r.awaitService(r.members, time.Now())
	note := func(name string, value float64) { r.outcome.noteMost(fmt.Sprint(r.Shape, ": ", name), value) }
	events := filter(r.observer.events()[r.current.events:], func(e history.Event) bool { return e.Queue == steadyQueue })
	for _, m := range r.members {
		note("pause of confirms, ms", longestPause(events, history.Confirmed, m, r.current.began).Seconds()*1000)
		note("pause of deliveries, ms", longestPause(events, history.Got, m, r.current.began).Seconds()*1000)
	}
	lost := 0
	for _, now := range r.survey(r.members[0]).Cluster.Nodes {
		for _, before := range r.current.stats.Cluster.Nodes {
			if now.Node == before.Node && now.Session != before.Session {
				lost++
			}
		}
	}
	note("leases lost", float64(lost))
}
