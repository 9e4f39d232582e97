package history

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Role says how a process gets its broker. It is the Text of its Runs event.
type Role string

// The roles.
const (
	Single Role = "single" // bourse.NewBroker on a directory
	Shared Role = "shared" // remote.Share
	Node   Role = "node"   // a node of a cluster
	Client Role = "client" // remote.Dial
)

// Timeline has the faults that a run has inflicted, and the leaders that it has observed. The zero value is empty.
type Timeline struct {
	moments []moment
	lives   map[int]*life    // by process
	groups  map[string][]int // by queue: the Raft groups that have delivered its messages
}

// life is one process.
type life struct {
	runs       Event
	ended      time.Time // zero while it runs
	closed     bool      // it has shut its broker down, which a crash does not
	closeFails bool
	untold     bool // its shutdown may not have reached the others
}

func (l *life) is(role Role) bool { return Role(l.runs.Text) == role }

func (l *life) runsAfter(at time.Time) bool { return l.ended.IsZero() || !l.ended.Before(at) }

// moment is how things stand from one event of the director, or one election, until the next.
type moment struct {
	at        time.Time
	healed    bool // an episode begins
	powerLost bool // in this episode, at a broker that has no replicas
	members   []standing
	broken    map[[2]netip.Addr]Defect
	leaders   map[int]*life // by Raft group
}

// standing is the state of a member, and of its last process.
type standing struct {
	*life
	running, stopping bool
	hindrances        int
	outvoted          bool
	fresh             bool // the process has started in this episode
	outside           bool // it is a node or a server, and cannot take part now
	apart             bool // the network is broken, and would be whole without it, as at either end of a chain
	shaken            bool // it has been outside in this episode, so it may not have caught up
}

func (s *standing) able() bool { return s.running && !s.stopping && s.hindrances == 0 }

// Add takes the next event.
func (t *Timeline) Add(e Event) {
	if t.lives == nil {
		first := moment{broken: map[[2]netip.Addr]Defect{}, leaders: map[int]*life{}}
		*t = Timeline{moments: []moment{first}, lives: map[int]*life{}, groups: map[string][]int{}}
	}
	switch l := t.lives[e.Process]; {
	case e.Kind == Delivers && !slices.Contains(t.groups[e.Queue], e.Group):
		t.groups[e.Queue] = append(t.groups[e.Queue], e.Group)
	case e.Kind == Runs:
		t.lives[e.Process] = &life{runs: e}
		t.change(e)
	case e.Kind == Healed, e.Kind == Breaks:
		t.change(e)
	case l == nil: // it is not a member, such as a misconfigured node
	case e.Kind == Closed:
		l.closed = true
		l.closeFails = e.Text != ""
	case slices.Contains([]Kind{Stops, Ended, Hindered, Freed, Outvoted, Suspends, Resumes, PowerFails, Leads}, e.Kind):
		t.change(e)
	}
}

// change adds the moment that begins with an event.
func (t *Timeline) change(e Event) {
	m := t.moments[len(t.moments)-1].next(e.At)
	l := t.lives[e.Process]
	s := m.member(e.Member)
	switch e.Kind {
	case Runs:
		if s.life == nil {
			m.members = append(m.members, standing{life: l})
			s = m.member(e.Member)
		}
		*s = standing{life: l, running: true, fresh: true, shaken: true, hindrances: s.hindrances, outvoted: s.outvoted}
	case Stops:
		s.stopping = true
	case Ended:
		l.ended = m.at
		l.untold = l.closeFails || !m.hears(s)
		s.running = false
	case Hindered, Suspends:
		s.hindrances++
	case Freed, Resumes:
		s.hindrances--
	case Outvoted:
		s.outvoted = true
	case PowerFails:
		m.powerLost = m.powerLost || !l.is(Node)
	case Leads:
		m.leaders[e.Group] = l
	case Breaks:
		m.broken[[2]netip.Addr{e.IP, e.To}] = Defect(e.Text)
	case Healed:
		m.heal()
	}
	m.findOutsiders()
	t.moments = append(t.moments, m)
}

// next returns a copy of m for a later time. The events of real processes overtake each other, so at may be earlier.
func (m *moment) next(at time.Time) moment {
	return moment{
		at: later(at, m.at), powerLost: m.powerLost,
		members: slices.Clone(m.members), broken: maps.Clone(m.broken), leaders: maps.Clone(m.leaders),
	}
}

// member returns the standing of a member that does not run if m has none with that number.
func (m *moment) member(number int) *standing {
	if i := slices.IndexFunc(m.members, func(s standing) bool { return s.runs.Member == number }); i >= 0 {
		return &m.members[i]
	}
	return &standing{}
}

// heal forgets the members that have left for good, and the faults of the episode.
func (m *moment) heal() {
	m.healed = true
	m.powerLost = false
	m.members = slices.DeleteFunc(m.members, func(s standing) bool { return !s.running })
	for i, s := range m.members {
		m.members[i] = standing{life: s.life, running: true, hindrances: s.hindrances}
	}
}

// network returns that of the nodes that meet a condition.
func (m *moment) network(ok func(*standing) bool) Network[*life] {
	n := Network[*life]{Defect: func(from, to *life) Defect { return m.broken[[2]netip.Addr{from.runs.IP, to.runs.IP}] }}
	for i := range m.members {
		if s := &m.members[i]; s.is(Node) && ok(s) {
			n.Nodes = append(n.Nodes, s.life)
		}
	}
	return n
}

// findOutsiders leaves nodes that all reach each other. If neither one node nor the outvoted explain a broken network, all are outside.
func (m *moment) findOutsiders() {
	n := m.network((*standing).able)
	cut := n.Nodes
	if n.Whole() {
		cut = nil
	} else if i := slices.IndexFunc(n.Nodes, func(l *life) bool { return n.without(l).Whole() }); i >= 0 {
		cut = n.Nodes[i : i+1]
	} else if m.network(func(s *standing) bool { return s.able() && !s.outvoted }).Whole() {
		cut = m.network(func(s *standing) bool { return s.outvoted }).Nodes
	}
	for i := range m.members {
		s := &m.members[i]
		s.outside = !s.is(Client) && !s.able() || slices.Contains(cut, s.life)
		s.apart = len(cut) > 0 && n.without(s.life).Whole()
		s.shaken = s.is(Node) && (s.shaken || s.outside)
	}
}

func (m *moment) count(match func(*standing) bool) (n int) {
	for i := range m.members {
		if match(&m.members[i]) {
			n++
		}
	}
	return n
}

// linked reports whether all routes work between a process and the other members.
func (m *moment) linked(l *life) bool {
	n := m.network((*standing).able)
	return m.count(func(other *standing) bool { return !n.Linked(l, other.life) }) == 0
}

// hears reports whether the last commands of a process that shuts down are sure to be stored.
func (m *moment) hears(s *standing) bool {
	lacking := m.count(func(other *standing) bool { return other != s && other.shaken })
	servers := m.count(func(other *standing) bool { return other != s && other.outside })
	return s.hindrances == 0 && m.linked(s.life) && lacking <= 1 && (s.is(Node) || servers == 0)
}

// processAt returns the process that last started on a machine before a time, or 0.
func (t *Timeline) processAt(ip netip.Addr, at time.Time) (process int) {
	for _, l := range t.lives {
		if l.runs.IP == ip && !l.runs.At.After(at) {
			process = max(process, l.runs.Process)
		}
	}
	return process
}
