//go:build linux

package faults

// The faults that strike the network.

import (
	"net/netip"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// route is one direction between two machines.
type route struct{ from, to netip.Addr }

func routeOf(from, to *member) route { return route{from.args.IP, to.args.IP} }

// defects has the broken routes.
type defects map[route]history.Defect

// jumboBytes is the MTU of a tunnel between machines that have an MTU of 9,000. Hellos are smaller, so all pings pass.
const jumboBytes = 8900

// breakRoutes adds to the broken routes, until restore is called.
func (r *run) breakRoutes(broken defects) (restore func()) {
	for at, defect := range broken {
		r.observer.note(nil, history.Event{Kind: history.Breaks, IP: at.from, To: at.to, Text: string(defect)})
		r.broken[at] = defect
		switch defect {
		case history.Silent:
			r.world.Cut(at.from, at.to)
		case history.Refusing:
			r.world.Refuse(at.from, at.to)
		case history.DropsLarge:
			r.world.DropLarge(at.from, at.to)
		case history.DropsJumbo:
			w, _ := r.world.(*world.Bubble)
			w.DropAbove(at.from, at.to, jumboBytes)
		}
	}
	return func() {
		r.sayf("restore the network")
		r.lastRepair = time.Now()
		for at := range broken {
			r.world.Restore(at.from, at.to)
			delete(r.broken, at)
			r.observer.note(nil, history.Event{Kind: history.Breaks, IP: at.from, To: at.to})
		}
	}
}

// network returns that between the brokers.
func (r *run) network() history.Network[*member] {
	return history.Network[*member]{Nodes: r.brokers(), Defect: func(from, to *member) history.Defect { return r.broken[routeOf(from, to)] }}
}

// cutOff cuts both directions between some members and the rest of others.
func (r *run) cutOff(some, others []*member) (restore func()) {
	return r.breakRoutes(r.cutsAround(some, others))
}

func (r *run) cutsAround(some, others []*member) defects {
	r.sayf("cut %v off from %v", some, without(others, some...))
	cuts := defects{}
	for _, a := range some {
		for _, b := range without(others, some...) {
			cuts[routeOf(a, b)] = history.Silent
			cuts[routeOf(b, a)] = history.Silent
		}
	}
	return cuts
}

// isolate cuts one member off. The others name a node that has been away for long, and that node knows that it is alone.
func (r *run) isolate(m *member, from []*member) {
	d := r.drawOutage()
	r.strike(m)
	w := r.newWatch(d)
	restore := r.cutOff([]*member{m}, from)
	w.last()
	if d > 2*lease && d < replaceAfter && m.args.Role == app.Node {
		r.awaitProblem("unreachable", without(r.brokers(), m)...)
		r.awaitProblem("no_majority", m)
		r.untilEach(r.clients(), "it has found a ready node", reconnectLimit, func(s *app.Status) bool { return s.Ready })
	}
	restore()
	repaired := time.Now()
	if d < replaceAfter {
		r.untilEach([]*member{m}, "it is back", reconnectLimit, func(s *app.Status) bool { return s.Ready })
	}
	w.end(repaired)
}

// reconnectLimit is how soon a member must be ready after a cut. It must not wait for TCP's retransmission backoff.
const reconnectLimit = 5 * time.Second

func (r *run) cutOne()    { r.isolate(r.anyBroker(), r.members) }
func (r *run) cutClient() { r.isolate(r.anyClient(), r.members) }

// cutFromPeers leaves a node its clients, which must move by themselves.
func (r *run) cutFromPeers() { r.isolate(r.anyBroker(), r.brokers()) }

func (r *run) cutZone() {
	r.current.victims = r.anyZone()
	r.breakFor(r.drawOutage(), r.cutsAround(r.current.victims, r.members))
}

// cutOneWay loses what one member sends to some of the others.
func (r *run) cutOneWay() {
	from := r.anyMember()
	others := without(r.members, from)
	to := r.some(1+r.random.IntN(len(others)), others)
	r.current.victims = []*member{from}
	r.sayf("cut what %v sends to %v", from, to)
	cuts := defects{}
	for _, m := range to {
		cuts[routeOf(from, m)] = history.Silent
	}
	r.breakFor(r.drawDuration(), cuts)
}

// partition splits the members in two. One of them may reach both sides.
func (r *run) partition() {
	all := r.some(len(r.members)-r.random.IntN(2), r.members)
	r.current.victims = slices.Clone(all[:1+r.random.IntN(len(all)/2)])
	r.breakFor(r.drawDuration(), r.cutsAround(r.current.victims, all))
}

// refuseFollower makes a leader look dead to one node, which must not be enough to depose it at once.
func (r *run) refuseFollower() {
	leader := r.anyLeader()
	follower := pick(r, without(r.brokers(), leader)...)
	r.sayf("%v refuses %v", leader, follower)
	r.breakFor(r.draw(2*lease), defects{routeOf(follower, leader): history.Refusing})
}

func (r *run) unplug() {
	w, _ := r.world.(*world.Namespaces)
	m := r.strike(r.anyMember())
	defer r.hinder(m)()
	w.SetLink(m.args.IP, false)
	r.last(r.drawDuration())
	w.SetLink(m.args.IP, true)
}

// resetConnections breaks the connections of a member several times, also during handshakes and resends.
func (r *run) resetConnections() {
	w, _ := r.world.(*world.Bubble)
	m := r.strike(r.anyMember())
	defer r.hinder(m)()
	for range 1 + r.random.IntN(5) {
		r.sayf("reset the connections of %v", m)
		w.Reset(m.args.IP)
		r.wait(r.draw(pick(r, 3*time.Millisecond, 500*time.Millisecond)))
	}
}

// longestElection is the longest election timeout with the default Config.RTT.
const longestElection = time.Second

func (r *run) slowNetwork() {
	w, _ := r.world.(*world.Bubble)
	m := r.strike(r.anyMember())
	extra := r.draw(pick(r, 20*time.Millisecond, 200*time.Millisecond, time.Second))
	r.sayf("delay the traffic of %v by %v", m, extra)
	for _, other := range without(r.members, m) {
		w.Delay(m.args.IP, other.args.IP, extra)
		w.Delay(other.args.IP, m.args.IP, extra)
	}
	if 2*extra > longestElection { // Raft takes such a node for absent, so it may lose its lease.
		defer r.hinder(m)()
	}
	r.last(r.drawDuration())
	w.Heal()
}

// trap springs at a drawn byte of the traffic of a client.
func (r *run) trap(m *member, silent bool) {
	trap := app.Trap{Bytes: r.random.IntN(3000), Incoming: r.oneIn(2), Silent: silent}
	r.sayf("a trap for %v: %+v", m, trap)
	if r.has(cluster) { // it may move to another node, and its exclusive queues do not move with it
		release := r.hinder(m)
		release()
	}
	sprung := r.send(m, app.Order{Verb: app.SetTrap, Trap: trap})
	r.until("the trap has sprung", settleLimit, func() bool {
		r.burst(m)
		return len(sprung) > 0
	})
}

// breakConnection also hits handshakes and resends. In a cluster, a client whose handshake fails moves to another node.
func (r *run) breakConnection() {
	m := r.strike(r.anyClient())
	for range 1 + r.random.IntN(4) {
		r.trap(m, false)
	}
}

// silenceConnection is a connection that a NAT has forgotten: the client must notice, and a new one works.
func (r *run) silenceConnection() { r.trap(r.strike(r.anyClient()), true) }
