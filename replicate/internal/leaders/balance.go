package leaders

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

const (
	roundElections   = 2   // the length of a round in election timeouts, which is a second by default
	minPause         = 5   // the backoff in rounds after the first failed attempt to take a group
	maxPause         = 600 // the longest such backoff
	maxTakenPerRound = 8   // the most groups that a node takes in one round
)

// Balancer moves the leadership of groups to and from its node. Its methods may be called concurrently, except where they say otherwise.
type Balancer struct {
	env       BalancerEnv
	pause     atomic.Int64 // rounds until the node takes groups again
	leaveOnce sync.Once

	retreat retreat // owned by Run
	lease   leaseState

	// owned by the caller of Relieve
	moved map[uint64]time.Time // when this node last tried to move the leader of each group
	turn  int                  // counts offers of a group, so that the members get them in turn
}

// BalancerEnv is what a balancer needs from its node.
type BalancerEnv struct {
	NodeID  uint64
	Timing  timing.Timeouts
	Cluster *clustermap.Map
	Groups  *group.Registry
	Stopper *stopper.Stopper
	Peers   *peers.Table
	Disk    *diskhealth.Meter

	// Announce sends a hello to all members now.
	Announce func()

	// KeepLeaders reports whether the node must take no group for the sake of balance.
	KeepLeaders func() bool
}

// NewBalancer returns the balancer of a node.
func NewBalancer(env BalancerEnv) *Balancer {
	return &Balancer{env: env, moved: map[uint64]time.Time{}}
}

// HandOver starts to transfer all leaderships of this node to others, and returns immediately. Only the first call has an effect.
func (b *Balancer) HandOver() {
	b.leaveOnce.Do(func() {
		b.env.Groups.Leave(successors(b.env.NodeID, b.env.Cluster.OtherVotersIn, b.survey(b.env.Groups.AllHosted())))
	})
}

// survey returns the state of each log, followed by that of the groups which only other nodes store.
func (b *Balancer) survey(logs []*group.Log) []group.View {
	views := make([]group.View, len(logs))
	for i, l := range logs {
		views[i] = l.View()
	}
	for _, g := range b.env.Cluster.Layout().All() {
		if led := b.env.Cluster.LedGroup(g.ID); led.Leader != 0 && b.env.Groups.Hosted(g.ID) == nil {
			views = append(views, group.View{GroupID: g.ID, Leader: led.Leader, Load: led.Load, Stays: true})
		}
	}
	return views
}

// measure ends a round: it counts down the backoff, and updates the load of each group.
func (b *Balancer) measure(round time.Duration) {
	b.pause.Add(-1)
	for _, l := range b.env.Groups.AllHosted() {
		l.Measure(round)
	}
}

// Run measures the load, and takes over groups or gives them away, once per round, until the node stops.
func (b *Balancer) Run() {
	pause := 0 // in rounds
	for last := time.Now(); b.env.Stopper.Sleep(roundElections * b.env.Timing.Election()); {
		now := time.Now()
		b.measure(now.Sub(last))
		last = now
		b.followLease()
		switch {
		case b.lease.rounds >= leaselessRounds:
			b.giveGroupsAway(b.leasedVoters)
		case b.env.Disk.Status().State.Sick():
			b.giveGroupsAway(b.fitVoters)
		case b.lease.lacking, b.env.KeepLeaders(), b.pause.Load() > 0:
		case b.takeOverGroups():
			pause /= 2
		default:
			pause = min(max(2*pause, minPause), maxPause)
			b.pause.Store(int64(pause) + 1)
		}
	}
}

// takeOverGroups takes over the groups that this node should lead, one after the other. It returns false if a transfer has not succeeded in
// time.
func (b *Balancer) takeOverGroups() bool {
	for range maxTakenPerRound {
		l, term := b.nextToTake()
		if l == nil || !l.KeepsUp() {
			break
		}
		l.WantLead(term)
		moved := false
		for end := time.Now().Add(b.env.Timing.Transfer()); !moved && time.Now().Before(end) && b.env.Stopper.Sleep(b.env.Timing.RTT); {
			_, now := l.LedBy()
			moved = now > term
		}
		if !moved {
			l.HoldLeader() // so that other groups are tried first
			return false
		}
	}
	return true
}

// nextToTake returns a log that this node should lead, and the term of its current leader. The log is nil if there is none.
func (b *Balancer) nextToTake() (*group.Log, uint64) {
	logs := slices.DeleteFunc(b.env.Groups.AllHosted(), func(l *group.Log) bool { return l.Proxied() || b.env.Cluster.Stalled(l.ID()) })
	var sets [][]uint64
	if len(logs) > 0 && logs[0].ID() == 1 {
		sets = logs[0].Machine().Apart()
	}
	for views := b.survey(logs); !b.env.Groups.IsLeaving(); {
		groupID := choose(b.env.NodeID, views, sets...)
		i := slices.IndexFunc(views, func(s group.View) bool { return s.GroupID == groupID })
		if i < 0 {
			break
		}
		if leader, term := logs[i].LedBy(); leader == views[i].Leader {
			return logs[i], term
		}
		views[i].Stays = true
	}
	return nil, 0
}
