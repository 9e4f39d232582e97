package replicate

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
)

// # Spreading
//
// A node knows who leads each group and under which load, from its own replica or else from the leader's hello. It decides for itself only:
// whether to take a group from another node. So no leader goes to a node that is down or leaving.

const (
	roundElections = 2   // a round takes so many of the shortest elections: a second by default
	loadRounds     = 5   // the load is an average over about so many rounds
	firstRest      = 5   // rounds for which a group stays where a node has first seen it led
	rest           = 30  // rounds for which it stays after a change of its leader
	mostPause      = 600 // rounds for which a node takes nothing after attempts that have failed
	takenInRound   = 8   // groups that a node takes in one round at most
	busyLoad       = 100 // commands a second; a load below counts as none
	loadShare      = 0.8 // a move for load must leave the taker with this share of what the giver had, or less
	mostLag        = 64  // entries of a group that a node may have to apply, and still take leaders
)

// seat is what a node knows of a group.
type seat struct {
	shard  uint64
	leader uint64  // 0: none is known
	load   float64 // commands a second
	stays  bool    // its leader is not to move now
	lags   bool    // the replica of this node is behind
}

func (s seat) weight() float64 {
	if s.load < busyLoad {
		return 0
	}
	return s.load
}

// tally returns how many groups each node leads, and their weight.
func tally(seats []seat) (count map[uint64]int, weight map[uint64]float64) {
	count = map[uint64]int{}
	weight = map[uint64]float64{}
	for _, s := range seats {
		count[s.leader]++
		weight[s.leader] += s.weight()
	}
	return count, weight
}

// apart is what the machine of the metadata group may have: sets of groups that should be led by different nodes. Those are the Raft groups
// of a queue with Shards.
type apart interface{ Apart() [][]uint64 }

// crowding returns for groups of the sets how a move to the node self would change the sum, over all sets and nodes, of the squares of what
// a node leads of a set. It is given in halves.
func crowding(self uint64, seats []seat, sets [][]uint64) map[uint64]int {
	leaders, change := map[uint64]uint64{}, map[uint64]int{}
	for _, s := range seats {
		leaders[s.shard] = s.leader
	}
	for _, set := range sets {
		count := map[uint64]int{}
		for _, shard := range set {
			count[leaders[shard]]++
		}
		for _, shard := range set {
			change[shard] += count[self] + 1 - count[leaders[shard]]
		}
	}
	return change
}

// choose returns the group that the node self should take over; 0: none. Load comes first, then the sets that are to be apart, then the
// number of groups.
//
// A move for load lowers the sum of the squares of the nodes' weights. A move for a set does not raise that, and lowers the sum of
// crowding. A move for numbers raises neither, and lowers the sum of the squares of the nodes' counts. So under a steady load the moves
// come to an end.
func choose(self uint64, seats []seat, sets ...[]uint64) uint64 {
	if slices.ContainsFunc(seats, func(s seat) bool { return s.lags || s.leader == 0 }) {
		return 0
	}
	count, weight := tally(seats)
	crowds := crowding(self, seats, sets)
	var forLoad, forCount []seat
	for _, s := range seats {
		switch after := weight[self] + s.weight(); {
		case s.stays || s.leader == self:
		case s.weight() > 0 && after <= loadShare*weight[s.leader]:
			forLoad = append(forLoad, s)
		case s.weight() > 0 && after > weight[s.leader]:
		case crowds[s.shard] < 0, crowds[s.shard] == 0 && count[s.leader] >= count[self]+2:
			forCount = append(forCount, s)
		}
	}
	gain := func(s seat) float64 { return s.weight() * (weight[s.leader] - weight[self] - s.weight()) }
	switch {
	case len(forLoad) > 0:
		return slices.MaxFunc(forLoad, func(a, b seat) int { return cmp.Compare(gain(a), gain(b)) }).shard
	case len(forCount) > 0:
		return slices.MinFunc(forCount, func(a, b seat) int {
			return cmp.Or(crowds[a.shard]-crowds[b.shard], count[b.leader]-count[a.leader], cmp.Compare(a.weight(), b.weight()))
		}).shard
	}
	return 0
}

// successors returns for each group that the node self leads which of the other voters should get it.
func successors(self uint64, othersIn func(shard uint64) []uint64, seats []seat) map[uint64]uint64 {
	count, weight := tally(seats)
	next := map[uint64]uint64{}
	for _, s := range slices.SortedStableFunc(slices.Values(seats), func(a, b seat) int { return cmp.Compare(b.weight(), a.weight()) }) {
		if s.leader != self {
			continue
		}
		others := othersIn(s.shard)
		if len(others) == 0 {
			continue
		}
		to := slices.MinFunc(others, func(a, b uint64) int {
			if s.weight() > 0 && weight[a] != weight[b] {
				return cmp.Compare(weight[a], weight[b])
			}
			return count[a] - count[b]
		})
		next[s.shard] = to
		count[to]++
		weight[to] += s.weight()
	}
	return next
}

// gauge follows a group from round to round.
type gauge struct {
	load     float64 // commands a second
	commands uint64  // applied up to the last round
	counts   bool    // the replica had caught up by then, so that what comes is no replay
	term     uint64  // of the last leader; 0: none was seen
	rest     int     // rounds for which that stays
}

// after returns the gauge a round later. term is 0 if no leader is known.
func (g gauge) after(round time.Duration, term, commands uint64, caughtUp bool) gauge {
	if g.counts {
		g.load += (float64(commands-g.commands)/round.Seconds() - g.load) / loadRounds
	}
	g.commands = commands
	g.counts = caughtUp
	switch {
	case term == 0:
	case g.term == 0:
		g.term = term
		g.rest = firstRest
	case g.term != term:
		g.term = term
		g.rest = rest
	case g.rest > 0:
		g.rest--
	}
	return g
}

// openLogs returns the logs by ascending group.
func (n *Node) openLogs() []*shardLog {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.SortedFunc(maps.Values(n.logs), func(a, b *shardLog) int { return cmp.Compare(a.shard, b.shard) })
}

// ledBy returns the leader of the group and its term, or zeros.
func (l *shardLog) ledBy() (leader, term uint64) {
	leader, term, known, err := l.node.leader(l.shard)
	if err != nil || !known {
		return 0, 0
	}
	return leader, term
}

// lag returns how many entries this replica has stored and not applied.
func (l *shardLog) lag() uint64 {
	before, last := l.node.stored(l.shard)
	return last - min(last, max(before, l.replica.index.Load()))
}

// storedAt returns the index before the first entry of a group's log, and that of the last. It must not ask the reader for its snapshot:
// that takes a reference, which keeps the files for ever.
func (n *Node) storedAt(shard uint64) (before, last uint64) {
	n.mu.Lock()
	var r dragonboat.ReadonlyLogReader
	if l := n.logs[shard]; l != nil {
		r = l.reader
	}
	n.mu.Unlock()
	if r == nil {
		return 0, 0
	}
	first, last := r.GetRange()
	return first - 1, last
}

// survey returns a seat for each log, and then for the groups of other nodes.
// The metadata group stays, since its leader keeps the time. No stream begins before Share, so until
// then all replicas count as lagging.
func (n *Node) survey(logs []*shardLog) []seat {
	seats := make([]seat, len(logs))
	for i, l := range logs {
		leader, term := l.ledBy()
		l.mu.Lock()
		g, begun := l.gauge, l.begun
		l.mu.Unlock()
		seats[i] = seat{
			shard: l.shard, leader: leader, load: g.load, stays: l.shard == 1 || g.rest > 0 || g.term != term || !l.mayLead(false),
			lags: !begun || l.lag() > mostLag,
		}
	}
	for _, g := range n.placing.layout.Load().All() {
		if led := n.ledGroup(g.ID); led.node != 0 && n.logOf(g.ID) == nil {
			seats = append(seats, seat{shard: g.ID, leader: led.node, load: led.Load, stays: true})
		}
	}
	return seats
}

// Progress returns the throughput of an open group on this node, in commands per second averaged over a few seconds, and its lag: the
// number of log entries that are stored but not yet applied.
func (n *Node) Progress(shard uint64) (load float64, lag uint64) {
	l := n.logOf(shard)
	if l == nil || l.guest.on.Load() {
		return n.ledGroup(shard).Load, 0
	}
	lag = l.lag()
	l.mu.Lock()
	defer l.mu.Unlock()
	return math.Round(100*l.gauge.load) / 100, lag // so that it comes to zero
}

// measure ends a round for all groups.
func (n *Node) measure(round time.Duration) {
	n.pause.Add(-1)
	for _, l := range n.openLogs() {
		_, term := l.ledBy()
		l.mu.Lock()
		l.gauge = l.gauge.after(round, term, l.replica.commands.Load(), l.begun && !l.guest.on.Load() || !n.shared.Load())
		l.mu.Unlock()
	}
}

// spread measures and takes groups over, round after round, until Close.
func (n *Node) spread() {
	pause := 0 // in rounds
	for last := time.Now(); n.waits(roundElections * n.cfg.election()); {
		now := time.Now()
		n.measure(now.Sub(last))
		last = now
		switch {
		case n.cfg.KeepLeaders, n.pause.Load() > 0:
		case n.takeShare():
			pause /= 2
		default:
			pause = min(max(2*pause, firstRest), mostPause)
			n.pause.Store(int64(pause) + 1)
		}
	}
}

// waits waits for so long. It returns false if the node is closed first.
func (n *Node) waits(pause time.Duration) bool {
	select {
	case <-n.stop:
		return false
	case <-time.After(pause):
		return true
	}
}

// takeShare takes over groups, one after the other. It returns false if one was held up in vain.
func (n *Node) takeShare() bool {
	for range takenInRound {
		l, term := n.next()
		if l == nil || !l.keepsUp() {
			break
		}
		l.wanted.Store(term)
		l.poke()
		moved := false
		for end := time.Now().Add(n.attempt()); !moved && time.Now().Before(end) && n.waits(n.cfg.RTT); {
			_, now := l.ledBy()
			moved = now > term
		}
		if !moved {
			l.mu.Lock()
			l.gauge.rest = rest // so that other groups are tried first
			l.mu.Unlock()
			return false
		}
	}
	return true
}

// next returns the log that this node should lead, and the term of the present leader; nil: there is none.
func (n *Node) next() (*shardLog, uint64) {
	logs := slices.DeleteFunc(n.openLogs(), func(l *shardLog) bool { return l.guest.on.Load() || n.stalled(l.shard) })
	var sets [][]uint64
	if len(logs) > 0 && logs[0].shard == 1 {
		if catalogue, ok := logs[0].replica.machine.(apart); ok {
			sets = catalogue.Apart()
		}
	}
	for seats := n.survey(logs); !n.leaving.Load(); {
		shard := choose(n.cfg.NodeID, seats, sets...)
		i := slices.IndexFunc(seats, func(s seat) bool { return s.shard == shard })
		if i < 0 {
			break
		}
		if leader, term := logs[i].ledBy(); leader == seats[i].leader {
			return logs[i], term
		}
		seats[i].stays = true
	}
	return nil, 0
}

// keepsUp reports whether this replica soon has all that is committed now. The question holds nobody up, as a call would.
func (l *shardLog) keepsUp() bool {
	ctx, cancel := context.WithTimeout(context.Background(), l.node.cfg.election()/2)
	defer cancel()
	_, err := l.node.host.SyncRead(ctx, l.shard, nil)
	return err == nil
}
