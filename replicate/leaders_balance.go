package replicate

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	roundElections = 2   // a round takes so many of the shortest elections: a second by default
	leastPause     = 5   // rounds for which a node takes nothing after the first attempt that has failed
	mostPause      = 600 // rounds for which a node takes nothing after attempts that have failed
	takenInRound   = 8   // groups that a node takes in one round at most
)

// balancer moves the leadership of groups to and from its node. Its methods may be called concurrently, except where they say otherwise.
type balancer struct {
	env       balancerEnv
	pause     atomic.Int64 // rounds until the node takes groups again
	leaveOnce sync.Once

	// owned by the caller of relieve
	moved map[uint64]time.Time // when this node last tried to move the leader of each group
	turn  int                  // counts offers of a group, so that the members get them in turn
}

// balancerEnv is what a balancer needs from its node.
type balancerEnv struct {
	NodeID  uint64
	Timing  timings
	Cluster *clusterMap
	Groups  *registry
	Stopper *stopper

	// KeepLeaders reports whether the node must take no group for the sake of balance.
	KeepLeaders func() bool
}

// newBalancer returns the balancer of a node.
func newBalancer(env balancerEnv) *balancer {
	return &balancer{env: env, moved: map[uint64]time.Time{}}
}

// handOver starts to transfer all leaderships of this node to others, and returns immediately. Only the first call has an effect.
func (b *balancer) handOver() {
	b.leaveOnce.Do(func() {
		b.env.Groups.leave(successors(b.env.NodeID, b.env.Cluster.otherVotersIn, b.survey(b.env.Groups.openLogs())))
	})
}

// survey returns the state of each log, followed by that of the groups which only other nodes store.
func (b *balancer) survey(logs []*shardLog) []seat {
	seats := make([]seat, len(logs))
	for i, l := range logs {
		seats[i] = l.seat()
	}
	for _, g := range b.env.Cluster.currentLayout().All() {
		if led := b.env.Cluster.ledGroup(g.ID); led.node != 0 && b.env.Groups.logOf(g.ID) == nil {
			seats = append(seats, seat{groupID: g.ID, leader: led.node, load: led.Load, stays: true})
		}
	}
	return seats
}

// measure ends a round for all groups.
func (b *balancer) measure(round time.Duration) {
	b.pause.Add(-1)
	for _, l := range b.env.Groups.openLogs() {
		l.measure(round)
	}
}

// spread measures and takes groups over, round after round, until Close.
func (b *balancer) spread() {
	pause := 0 // in rounds
	for last := time.Now(); b.env.Stopper.waits(roundElections * b.env.Timing.election()); {
		now := time.Now()
		b.measure(now.Sub(last))
		last = now
		switch {
		case b.env.KeepLeaders(), b.pause.Load() > 0:
		case b.takeShare():
			pause /= 2
		default:
			pause = min(max(2*pause, leastPause), mostPause)
			b.pause.Store(int64(pause) + 1)
		}
	}
}

// takeShare takes over groups, one after the other. It returns false if one was held up in vain.
func (b *balancer) takeShare() bool {
	for range takenInRound {
		l, term := b.next()
		if l == nil || !l.keepsUp() {
			break
		}
		l.wantLead(term)
		moved := false
		for end := time.Now().Add(b.env.Timing.attempt()); !moved && time.Now().Before(end) && b.env.Stopper.waits(b.env.Timing.RTT); {
			_, now := l.ledBy()
			moved = now > term
		}
		if !moved {
			l.rest() // so that other groups are tried first
			return false
		}
	}
	return true
}

// next returns the log that this node should lead, and the term of the present leader; nil: there is none.
func (b *balancer) next() (*shardLog, uint64) {
	logs := slices.DeleteFunc(b.env.Groups.openLogs(), func(l *shardLog) bool { return l.proxied() || b.env.Cluster.stalled(l.id()) })
	var sets [][]uint64
	if len(logs) > 0 && logs[0].id() == 1 {
		if catalogue, ok := logs[0].stateMachine().(apart); ok {
			sets = catalogue.Apart()
		}
	}
	for seats := b.survey(logs); !b.env.Groups.isLeaving(); {
		groupID := choose(b.env.NodeID, seats, sets...)
		i := slices.IndexFunc(seats, func(s seat) bool { return s.groupID == groupID })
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

// apart is what the machine of the metadata group may have: sets of groups that should be led by different nodes. Those are the Raft groups
// of a queue with Shards.
type apart interface{ Apart() [][]uint64 }
