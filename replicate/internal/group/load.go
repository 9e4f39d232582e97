package group

import "time"

// The node measures the load of its groups in rounds, see package leaders.
const (
	loadRounds          = 5  // the load is a moving average over about this many rounds
	firstCooldownRounds = 5  // rounds for which balancing leaves the first leader that this node sees
	cooldownRounds      = 30 // rounds for which balancing leaves a new leader

	// MaxLag is how many entries a replica may have left to apply, and still count as caught up.
	MaxLag = 64
)

// gauge tracks the load and the leader of a group from round to round.
type gauge struct {
	load     float64 // commands a second
	commands uint64  // applied up to the last round
	caughtUp bool    // the replica had caught up by then, so further commands are no replay
	term     uint64  // of the last leader that was seen, or 0
	cooldown int     // rounds until balancing may move that leader
}

// after returns the gauge a round later. term is 0 if no leader is known.
func (g gauge) after(round time.Duration, term, commands uint64, caughtUp bool) gauge {
	if g.caughtUp {
		g.load += (float64(commands-g.commands)/round.Seconds() - g.load) / loadRounds
	}
	g.commands = commands
	g.caughtUp = caughtUp
	switch {
	case term == 0:
	case g.term == 0:
		g.term = term
		g.cooldown = firstCooldownRounds
	case g.term != term:
		g.term = term
		g.cooldown = cooldownRounds
	case g.cooldown > 0:
		g.cooldown--
	}
	return g
}

// Measure ends a round of the given length, and updates the load of the group.
func (l *Log) Measure(round time.Duration) { l.endRound(round, l.replica.AppliedCommands()) }

// endRound is Measure, given the total number of commands that the replica has applied.
func (l *Log) endRound(round time.Duration, commands uint64) {
	_, term := l.LedBy()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gauge = l.gauge.after(round, term, commands, l.begun && !l.Proxied() || !l.groups.IsShared())
}

// load returns the throughput of the group in commands per second, averaged over the last rounds.
func (l *Log) load() float64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.gauge.load
}

// HoldLeader keeps leader balancing away from the group for as long as after a change of its leader.
func (l *Log) HoldLeader() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gauge.cooldown = cooldownRounds
}

// View is what leader balancing knows about a group.
type View struct {
	GroupID uint64
	Leader  uint64  // 0 if none is known
	Load    float64 // commands a second
	Stays   bool    // its leader is not to move now
	Lags    bool    // the replica of this node is behind
}

// View returns the state of the group for leader balancing. The metadata group always stays, since its leader keeps the time. No stream
// begins before the registry is shared, so until then all replicas count as lagging.
func (l *Log) View() View {
	leader, term := l.LedBy()
	l.mu.Lock()
	g, begun := l.gauge, l.begun
	l.mu.Unlock()
	return View{
		GroupID: l.groupID,
		Leader:  leader,
		Load:    g.load,
		Stays:   l.groupID == 1 || g.cooldown > 0 || g.term != term || !l.MayLead(false),
		Lags:    !begun || l.Lag() > MaxLag,
	}
}
