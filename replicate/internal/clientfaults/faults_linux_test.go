package clientfaults

import (
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/boursemq/bourse/remote"
)

// fate is what a fault must do to a long job that was running when it began.
type fate int

const (
	survives   fate = iota // its handler keeps running
	noFailure              // if it is requeued, then without a failure
	oneFailure             // it is requeued with exactly one more failure
	anyFate                // only the checks of all jobs apply
)

// fault is one kind of fault. run leaves the set-up whole, and returns the fate of the jobs of m and of the other clients.
type fault struct {
	name   string
	setUps []string
	victim func(*loop) *member
	run    func(l *loop, m *member) (its, others fate)
}

var (
	everywhere = []string{"server", "shared", "cluster"}
	overTCP    = []string{"server", "cluster"}
)

// For a fault of a server the victim is a client, and the fault hits the server that it uses. In a shared directory the owner is both.
var faults = []fault{
	{"kill client", everywhere, (*loop).anyClient, (*loop).killClient},
	{"stop client", everywhere, (*loop).anyClient, (*loop).stopClient},
	{"short pause of client", everywhere, (*loop).anyClient, (*loop).pauseBriefly},
	{"long pause of client", everywhere, (*loop).anyClient, (*loop).pauseClient},
	{"kill server", everywhere, (*loop).clientOrOwner, (*loop).killServer},
	{"stop server", everywhere, (*loop).clientOrOwner, (*loop).stopServer},
	{"short pause of server", everywhere, (*loop).clientOrOwner, (*loop).pauseServerBriefly},
	{"long pause of server", everywhere, (*loop).clientOrOwner, (*loop).pauseServer},
	{"cut", overTCP, (*loop).anyClient, (*loop).cut},
	{"silent connection", overTCP, (*loop).anyClient, (*loop).silence},
	{"black hole", overTCP, (*loop).anyClient, (*loop).blackHole},
	{"node without peers", []string{"cluster"}, (*loop).anyClient, (*loop).isolateNode},
}

// anyClient does not return the owner of a shared directory.
func (l *loop) anyClient() *member {
	i := l.rnd.IntN(len(l.clients))
	if l.setUp == "shared" && l.clients[i] == l.owner() {
		i = (i + 1) % len(l.clients)
	}
	return l.clients[i]
}

func (l *loop) clientOrOwner() *member {
	if l.setUp == "shared" {
		return l.owner()
	}
	return l.anyClient()
}

func (l *loop) owner() *member {
	var i int
	l.until("a process owns the directory", func() bool {
		i = slices.IndexFunc(l.clients, func(m *member) bool { return m.owner && !m.doomed })
		return i >= 0
	})
	return l.clients[i]
}

func (l *loop) serverOf(m *member) *member {
	if l.setUp == "shared" {
		return m
	}
	var address string
	l.until(m.name+" uses one server", func() bool { address = m.network.server(); return address != "" })
	return l.servers[slices.IndexFunc(l.servers, func(s *member) bool { return s.args.Listen == address })]
}

// last lets a fault last for a random time below most.
func (l *loop) last(most time.Duration) { <-time.After(time.Duration(l.rnd.Int64N(int64(most)))) }

// jobsOf returns the long jobs that m had when the fault began.
func (l *loop) jobsOf(m *member) []*run {
	return slices.DeleteFunc(slices.Clone(l.held), func(r *run) bool { return r.process != m.process })
}

// ackLate waits until the jobs of m are redelivered, and then tells those of its handlers that still run to ack.
func (l *loop) ackLate(m *member) {
	l.t.Helper()
	for _, r := range l.jobsOf(m) {
		l.until(fmt.Sprint(r.key, " is redelivered"), func() bool { return l.after(r) != nil })
		l.tell(m, "late", l.round, r.key.Seq, r.deliveries)
	}
}

func (l *loop) awaitCancellation(jobs []*run) {
	l.t.Helper()
	l.until("the handlers are cancelled", func() bool {
		return !slices.ContainsFunc(jobs, func(r *run) bool { return r.cancelled == "" && !r.process.doomed })
	})
}

func (l *loop) killClient(m *member) (its, others fate) {
	l.kill(m)
	l.start(m)
	return oneFailure, survives
}

func (l *loop) stopClient(m *member) (its, others fate) {
	l.stop(m, "Close", "Shutdown")
	l.start(m)
	return noFailure, survives
}

func (l *loop) pauseBriefly(m *member) (its, others fate) {
	l.signal(m, syscall.SIGSTOP)
	l.last(lease / 4)
	l.signal(m, syscall.SIGCONT)
	return survives, survives
}

// pauseClient makes the handlers ack as soon as they run again, when their jobs are already with another process.
func (l *loop) pauseClient(m *member) (its, others fate) {
	l.signal(m, syscall.SIGSTOP)
	l.ackLate(m)
	l.signal(m, syscall.SIGCONT)
	l.awaitCancellation(l.jobsOf(m))
	return oneFailure, survives
}

// killServer often loses the last answers first, so that the client must resend publishes that are stored.
func (l *loop) killServer(m *member) (its, others fate) {
	s, jobs := l.serverOf(m), l.jobsOf(m)
	if m.network != nil && l.rnd.IntN(3) > 0 {
		m.network.drop(answers)
		l.last(lease / 8)
	}
	if l.kill(s); m.network != nil {
		m.network.mend()
	}
	l.restart(s, jobs)
	return anyFate, anyFate
}

func (l *loop) stopServer(m *member) (its, others fate) {
	s, jobs, methods := l.serverOf(m), l.jobsOf(m), []string{"Close", "Shutdown"}
	if l.setUp != "shared" {
		methods = append(methods, "Server.Shutdown")
	}
	l.stop(s, methods...)
	l.restart(s, jobs)
	return noFailure, noFailure
}

// restart starts s again: at once, or after the clients have shown that they do not need it. A single server only stays down for a while.
func (l *loop) restart(s *member, jobs []*run) {
	l.t.Helper()
	switch {
	case l.rnd.IntN(3) == 0:
	case l.setUp == "server":
		l.last(lease)
	default:
		l.awaitProgress()
	}
	if l.start(s); l.setUp != "cluster" {
		jobs = l.held
	}
	l.awaitCancellation(jobs)
}

func (l *loop) pauseServerBriefly(m *member) (its, others fate) { return l.pauseBriefly(l.serverOf(m)) }

// pauseServer outlasts the leases. The server then finds requests in its sockets that the clients have meanwhile resent.
func (l *loop) pauseServer(m *member) (its, others fate) {
	s, jobs := l.serverOf(m), l.jobsOf(m)
	if l.setUp == "server" {
		jobs = l.held
	}
	if l.signal(s, syscall.SIGSTOP); l.setUp == "shared" { // without a network the others know that their jobs are safe
		<-time.After(remote.DefaultLease + time.Second)
		l.signal(s, syscall.SIGCONT)
		return survives, survives
	}
	if l.awaitCancellation(jobs); l.setUp == "cluster" {
		l.awaitProgress()
	}
	l.last(lease / 2)
	l.signal(s, syscall.SIGCONT)
	return anyFate, anyFate
}

// atRandomByte waits until spring has been called in the middle of the traffic of m.
func (l *loop) atRandomByte(m *member, spring func(*pipe)) {
	l.t.Helper()
	t := &trap{direction: requests, bytes: l.rnd.IntN(6000), spring: spring}
	if l.rnd.IntN(2) == 0 {
		t.direction = answers
	}
	l.say("%s: a trap after %d bytes in direction %d", m.name, t.bytes, t.direction)
	l.tell(m, "burst")
	l.until("the bytes have passed", m.network.arm(t))
}

// cut also hits handshakes and resends. In a cluster, a client whose handshake fails moves to another node.
func (l *loop) cut(m *member) (its, others fate) {
	cuts := 1 + l.rnd.IntN(4)
	for range cuts {
		l.atRandomByte(m, (*pipe).close)
	}
	if l.setUp == "cluster" && cuts > 1 {
		return anyFate, survives
	}
	return survives, survives
}

// silence is a connection that a NAT has forgotten: the client must notice, and a new one works.
func (l *loop) silence(m *member) (its, others fate) {
	l.atRandomByte(m, func(p *pipe) { p.dropped = bothWays })
	l.awaitProgress()
	m.network.mend()
	return survives, survives
}

// blackHole outlasts the lease, in one direction or both. The client must cancel its handlers without hearing from a server.
func (l *loop) blackHole(m *member) (its, others fate) {
	directions := 1 + l.rnd.IntN(bothWays)
	l.atRandomByte(m, func(*pipe) { m.network.dropLocked(directions) })
	l.ackLate(m)
	l.awaitCancellation(l.jobsOf(m))
	m.network.mend()
	return oneFailure, survives
}

// isolateNode drops all that the other nodes send to the node of m, which keeps its clients. They must move by themselves.
func (l *loop) isolateNode(m *member) (its, others fate) {
	s := l.serverOf(m)
	l.say("%s hears no other node", s.name)
	s.network.drop(bothWays)
	l.awaitProgress()
	s.network.mend()
	return anyFate, anyFate
}
