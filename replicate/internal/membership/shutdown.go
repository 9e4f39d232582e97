package membership

import "slices"

// A process that is told to stop does not know whether it will come back. So it only says in its hellos that it is shutting down, and the
// coordinator records that in the table. Whether that was a restart or a scale-down shows after Timeouts.Return.

// Shutdown says whether a member ends in good order. The values are part of the data format and of the protocol.
type Shutdown int

// The values of Shutdown.
const (
	NoShutdown  Shutdown = iota // it runs, or has ended without Broker.Shutdown
	Stopped                     // it may be gone at any moment, or is gone, or has not caught up since
	HandingOver                 // it keeps running until others have taken its vote and its replicas, since a majority depends on it
)

// ShutdownOf returns Member.Shutdown, and NoShutdown for a node that is no member.
func (t *Table) ShutdownOf(node uint64) Shutdown {
	m, _ := t.Member(node)
	return m.Shutdown
}

// NextByShutdown returns the next version of the table that follows from what the members announce about their shutdowns, or t. One version
// records all of them, so that many nodes can stop at once.
func (t *Table) NextByShutdown(seen Statuses) *Table {
	next := t.next()
	for i := range next.Members {
		m := &next.Members[i]
		switch s := seen[m.Node]; {
		case s.Up && s.Shutdown == HandingOver:
			m.Shutdown = HandingOver
		case s.Shutdown != NoShutdown:
			m.Shutdown = Stopped
		case s.CaughtUp:
			m.Shutdown = NoShutdown
		case m.Shutdown == HandingOver:
			m.Shutdown = Stopped
		}
	}
	if slices.Equal(next.Members, t.Members) {
		return t
	}
	return next
}

// WithStopped records the shutdown of members that could not announce it to a coordinator. It returns t if that changes nothing.
func (t *Table) WithStopped(nodes []uint64) *Table {
	seen := Statuses{}
	for _, m := range t.Members {
		if slices.Contains(nodes, m.Node) {
			seen[m.Node] = Status{Shutdown: Stopped}
		} else {
			seen[m.Node] = Status{Up: true, Shutdown: m.Shutdown}
		}
	}
	return t.NextByShutdown(seen)
}

// staysAway reports whether a member has stopped in good order, and has not come back in time.
func (m Member) staysAway(s Status, timeouts Timeouts) bool {
	return timeouts.Absent > 0 && m.Shutdown != NoShutdown && s.DownFor >= timeouts.Return && !s.Reached
}

// IsSuperseded reports whether the replicas of a member are to be rebuilt without waiting for Timeouts.Absent. A member that stays away
// counts only while enough others run for the wanted voters, so that a slow restart of a cluster without spares moves no data.
func (t *Table) IsSuperseded(m Member, seen Statuses, timeouts Timeouts) bool {
	runs := func(o Member) bool { return seen[o.Node].Up && !o.Leaving && o.Shutdown == NoShutdown }
	return m.staysAway(seen[m.Node], timeouts) && len(t.nodes(runs)) >= t.Voters || t.succeeded(m, seen, timeouts)
}

// vacate demotes a voter whose place a spare is to take: one that hands over, once its successor votes, or one for which the cluster has
// stopped waiting. The replicas of the latter are rebuilt only afterwards, since they may have to follow the vote. A demotion also
// lets it run on as a spare if it comes back meanwhile. spares is the number that can be promoted. vacate returns t if nothing is due.
func (t *Table) vacate(spares int, seen Statuses, timeouts Timeouts) *Table {
	if slices.ContainsFunc(t.Members, func(m Member) bool { return m.Paused }) {
		return t
	}
	surplus := len(t.nodes(func(m Member) bool { return m.Role == Voter })) > t.Voters
	needed := len(t.nodes(Member.stays))-1+spares < t.Voters
	for _, m := range t.Members {
		s := seen[m.Node]
		handedOver := m.Shutdown == HandingOver && surplus
		replaceable := (t.OnVoters || m.Shutdown != NoShutdown) && !needed && !s.Holding.MovesPaused
		lost := replaceable && !s.Up && t.timedOut(m, needed, seen, timeouts)
		if m.Role == Voter && s.Demotable && (handedOver || lost) && t.unsafe(m, seen) == "" {
			return t.demote(m)
		}
	}
	return t
}
