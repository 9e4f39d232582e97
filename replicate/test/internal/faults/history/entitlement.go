package history

// Who is entitled to what while faults last. This follows from the faults and from the observed leaders, so the product cannot excuse
// itself. The model is coarse: a cluster must bear the loss of any one node, or of the outvoted ones. Beyond that it promises nothing.

import (
	"slices"
	"time"
)

// Right is something to which a process can be entitled.
type Right int

// The rights. A process that loses one gets it back when all has healed, but Service at once.
const (
	// NoFailure means that the others may not take it for dead: its deliveries count no failure, and its acks hold.
	NoFailure Right = iota
	// Session means that its handlers go on, and that a node keeps its exclusive queues.
	Session
	// Connections means that its AMQP connections stay open, and that a client keeps its exclusive queues.
	Connections
	// Service means that its calls are answered.
	Service
)

// Lease is that of nodes and clients.
const Lease = 10 * time.Second

// How long an outage may last before it costs a right.
const (
	forever = time.Duration(1<<63 - 1)
	// A healthy node has 7/10 of its lease left, and needs some time to come back. A prefetched message has about as long.
	bearableAbsence = Lease*7/10 - returnTime - Lease/20
	// A process trusts its lease for 3/4 of its length.
	bearableCut = Lease / 4
	// The manual allows the only server half a lease for a restart.
	bearableRestart = Lease/2 - Lease/25

	// returnTime is how long a process may need to reach the others again. Outages with a shorter gap count as one.
	returnTime = 2 * time.Second
)

const metadataGroup = 1

// Entitled reports whether a process has had a right during a stretch of time. An empty queue stands for all queues.
func (t *Timeline) Entitled(process int, right Right, queue string, from, to time.Time) bool {
	l := t.lives[process]
	if l == nil {
		return false
	}
	matters := func(group int) bool {
		return queue == "" || group == metadataGroup || slices.Contains(t.groups[queue], group)
	}
	first := t.indexAt(from)
	for right != Service && first > 0 && !t.moments[first].healed {
		first--
	}
	var began, last time.Time // of the latest outage
	bearable := forever
	for i := first; i < len(t.moments); i++ {
		m := &t.moments[i]
		if m.at.Sub(last) >= returnTime {
			began = m.at
			bearable = forever
		}
		if began.After(to) {
			break
		}
		limit := m.bearable(l, right, matters)
		if limit == forever || limit == 0 && m.at.After(to) {
			continue
		}
		last = later(m.at, to)
		if i+1 < len(t.moments) {
			last = t.moments[i+1].at
		}
		bearable = min(bearable, limit)
		if last.Sub(began) >= bearable {
			return false
		}
	}
	return true
}

// indexAt returns the moment that lasts at a time.
func (t *Timeline) indexAt(at time.Time) int {
	after, _ := slices.BinarySearchFunc(t.moments, at, func(m moment, at time.Time) int { return m.at.Compare(at.Add(1)) })
	return after - 1
}

func later(a, b time.Time) time.Time { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

// bearable returns how long a process keeps a right while things are as at this moment.
func (m *moment) bearable(l *life, right Right, matters func(group int) bool) time.Duration {
	s := m.member(l.runs.Member)
	runs := s.life == l && s.running
	ended := !runs && !l.ended.IsZero() && !m.at.Before(l.ended)
	switch {
	case !runs && !ended: // it has not started
		return forever
	case right != NoFailure && (ended || s.stopping):
		return 0
	case ended && l.closed && !l.untold:
		return forever
	case ended && (!l.closed || !l.is(Node)):
		return 0
	case right == NoFailure && m.isAway(l, s, matters):
		return bearableAbsence
	case right == NoFailure && (l.is(Node) || l.is(Single)):
		return forever
	case right != Service && m.powerLost, (right == Session || right == Connections) && s.fresh, right == Connections && !m.calmFor(l):
		return 0
	case m.serves(s, right, matters):
		return forever
	case right == Service:
		return 0
	case m.count(func(s *standing) bool { return s.is(Node) || s.hindrances > 0 }) == 0 && m.linked(l):
		return bearableRestart
	}
	return bearableCut
}

// isAway reports whether the queues may go on without a broker. Its next process takes over what it has left untold.
func (m *moment) isAway(l *life, s *standing, matters func(group int) bool) bool {
	if !l.is(Node) {
		return l.is(Single) && s.hindrances > 0
	}
	n := m.network(func(s *standing) bool { return s.running && s.hindrances == 0 })
	for group, leader := range m.leaders {
		needed := n.Nodes // any of them may win the next election
		if now := m.member(leader.runs.Member); now.life == leader && now.running {
			needed = []*life{leader}
		} else if !s.running {
			continue
		}
		if matters(group) && (!s.running || !n.reaches(s.life, needed...)) {
			return true
		}
	}
	return s.running && s.hindrances > 0
}

// serves reports whether a running process reaches brokers that can answer it.
func (m *moment) serves(s *standing, right Right, matters func(group int) bool) bool {
	if s.hindrances > 0 || s.apart && right == Session { // each end of a chain deletes the exclusive queues of the other
		return false
	}
	lacks := func(s *standing) bool { return s.is(Node) && (s.outside || s.shaken && right != Service) }
	lacking := m.count(func(s *standing) bool { return lacks(s) && !s.outvoted })
	lacking += min(1, m.count(func(s *standing) bool { return lacks(s) && s.outvoted }))
	if !s.is(Node) {
		// It may be connected to a server that runs and cannot answer.
		stuck := m.count(func(s *standing) bool {
			return s.outside && (s.is(Single) || s.running && !s.stopping)
		})
		return lacking <= 1 && stuck == 0 && m.linked(s.life)
	}
	// Raft keeps a leader for as long as some of its messages get through.
	n := m.network(func(s *standing) bool { return !s.outside })
	for group, leader := range m.leaders {
		now := m.member(leader.runs.Member)
		if matters(group) && now.life == leader && now.running && now.outside && !n.isolates(leader) {
			return false
		}
	}
	return lacking <= 1 && !s.outside
}

// calmFor reports whether no fault can break a connection of a process. A client also needs all servers.
func (m *moment) calmFor(l *life) bool {
	return m.count(func(s *standing) bool { return s.hindrances > 0 || !m.linked(s.life) || l.is(Client) && s.outside }) == 0
}
