//go:build linux

package faults

// Which nodes reach each other. This follows from the routes that the run has broken, and not from what the nodes report.

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// route is one direction between two machines.
type route struct{ from, to netip.Addr }

func routeOf(from, to *member) route { return route{from.args.IP, to.args.IP} }

// defect is what is wrong with a route.
type defect string

const (
	silent     defect = "is cut"
	refusing   defect = "is refused"
	dropsLarge defect = "drops large packets"
	dropsJumbo defect = "drops jumbo frames" // only in a bubble
)

// jumboBytes is the MTU of a tunnel between machines that have an MTU of 9,000. Hellos are smaller, so all pings pass.
const jumboBytes = 8900

// defects has the broken routes.
type defects map[route]defect

// breakRoutes adds to the broken routes, until restore is called.
func (r *run) breakRoutes(broken defects) (restore func()) {
	for at, defect := range broken {
		switch defect {
		case silent:
			r.world.Cut(at.from, at.to)
		case refusing:
			r.world.Refuse(at.from, at.to)
		case dropsLarge:
			r.world.DropLarge(at.from, at.to)
		case dropsJumbo:
			w, _ := r.world.(*world.Bubble)
			w.DropAbove(at.from, at.to, jumboBytes)
		}
	}
	maps.Copy(r.broken, broken)
	for _, m := range r.reach().nodes {
		r.absenceOf(m) // from now on followAbsences looks at it
	}
	return func() {
		r.sayf("restore the network")
		r.lastRepair = time.Now()
		for at := range broken {
			r.world.Restore(at.from, at.to)
			delete(r.broken, at)
		}
	}
}

// reach is the network between the nodes of a cluster.
type reach struct {
	nodes  []*member
	broken defects
}

func (r *run) reach() reach { return reach{slices.Concat(r.brokers(), r.leaving), r.broken} }

// linked reports whether both routes between two members work.
func (n reach) linked(a, b *member) bool {
	return n.broken[routeOf(a, b)] == "" && n.broken[routeOf(b, a)] == ""
}

// dials reports whether one member can use a connection that it opens to another. Only a refusal leaves the other direction alone.
func (n reach) dials(from, to *member) bool {
	back := n.broken[routeOf(to, from)]
	return n.broken[routeOf(from, to)] == "" && (back == "" || back == refusing)
}

// relays returns the running nodes through which one node can dial another.
func (n reach) relays(from, to *member) []*member {
	return filter(without(n.nodes, from, to), func(via *member) bool { return !via.down && n.dials(from, via) && n.dials(via, to) })
}

// reaches reports whether a node and each of the others can dial each other, directly or through one relay.
func (n reach) reaches(a *member, others ...*member) bool {
	hasPath := func(from, to *member) bool { return n.dials(from, to) || len(n.relays(from, to)) > 0 }
	return every(others, func(b *member) bool { return hasPath(a, b) && hasPath(b, a) })
}

// losesLarge reports whether some route between the nodes drops packets for their size.
func (n reach) losesLarge() bool { return n.has(dropsLarge) || n.has(dropsJumbo) }

// has reports whether some route has a defect.
func (n reach) has(d defect) bool { return slices.Contains(slices.Collect(maps.Values(n.broken)), d) }

func (n reach) reachesMajority(a *member, voters []*member) bool {
	return 2*len(filter(voters, func(b *member) bool { return n.reaches(a, b) })) > len(voters)
}

// electable returns the voters that could lead their group.
func (n reach) electable(voters []*member) []*member {
	return filter(voters, func(m *member) bool { return n.reachesMajority(m, voters) })
}

// reachesAnyLeader reports whether a group can have a leader, and a node reaches it whichever voter that is.
func (n reach) reachesAnyLeader(a *member, voters []*member) bool {
	leaders := n.electable(voters)
	return len(leaders) > 0 && n.reaches(a, leaders...)
}

// whole reports whether all nodes reach each other, so that relays can hide what is broken.
func (n reach) whole() bool {
	return every(n.nodes, func(a *member) bool { return n.reaches(a, n.nodes...) })
}

// chained reports whether two nodes that do not reach each other both reach a third. Otherwise the network consists of whole parts.
func (n reach) chained() bool {
	return !every(n.nodes, func(middle *member) bool {
		reached := filter(n.nodes, func(m *member) bool { return n.reaches(middle, m) })
		return every(reached, func(m *member) bool { return n.reaches(m, reached...) })
	})
}

func every[T any](all []T, ok func(T) bool) bool {
	return !slices.ContainsFunc(all, func(x T) bool { return !ok(x) })
}
