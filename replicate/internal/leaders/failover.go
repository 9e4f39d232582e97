package leaders

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Failover starts elections as soon as the process of a leader has ended. Anyone may call LossReport and Campaign.
type Failover struct {
	env    FailoverEnv
	report atomic.Pointer[peers.LossReport] // never modified; nil means empty

	// owned by Run
	starts     map[uint64]uint64           // the last accepted peers.Hello.Start, by node
	leaderless map[uint64]*leaderlessGroup // by group
}

// FailoverEnv is what a failover needs from its node.
type FailoverEnv struct {
	NodeID  uint64
	Timing  timing.Timeouts
	Logger  *slog.Logger
	Cluster *clustermap.Map
	Peers   *peers.Table
	Stopper *stopper.Stopper
	Host    FailoverHost
	Disk    *diskhealth.Meter

	// Groups returns the groups of which the node has a replica, and Group one of them, or nil.
	Groups func() []FailoverGroup
	Group  func(groupID uint64) FailoverGroup

	Space   func() peers.SpaceReport // the node's own disk
	Leaving func() bool              // the node is giving up its leaderships

	// Inject passes messages to the node's replicas as if another node had sent them.
	Inject func([]pb.Message)

	// Announce sends a hello to all members now.
	Announce func()

	// Disabled lets a test choose the candidates itself, for as long as it returns true. It may be nil.
	Disabled func() bool
}

// FailoverHost is what a failover needs from Dragonboat. rafthost.Host implements it, and describes the methods.
type FailoverHost interface {
	Running() bool
	LogStore() *raftlog.Store
	LeaderOf(groupID uint64) (leader, term uint64, known bool, err error)
}

// FailoverGroup is a Raft group of which the node has a replica. group.Log implements it, and describes the methods.
type FailoverGroup interface {
	ID() uint64
	LedBy() (leader, term uint64)
	LastEntry() (term, index uint64)
	AppliedIndex() uint64
	Lag() uint64
	IsRestoring() bool
}

// NewFailover returns a failover that has lost no leader.
func NewFailover(env FailoverEnv) *Failover {
	return &Failover{env: env, starts: map[uint64]uint64{}, leaderless: map[uint64]*leaderlessGroup{}}
}

// LossReport returns the section of a hello that lists the groups whose leader this node has lost.
func (f *Failover) LossReport() peers.LossReport {
	if r := f.report.Load(); r != nil {
		return *r
	}
	return peers.LossReport{}
}

// Run starts elections for the groups whose leader's process is gone, until the node stops.
func (f *Failover) Run() {
	defer f.reportLosses(nil) // the others must not wait for this node to campaign
	for {
		changed := f.env.Peers.Changed()
		var poll <-chan time.Time
		if again := f.failOver(time.Now()); again > 0 {
			poll = time.After(again)
		}
		select {
		case <-changed:
		case <-poll:
		case <-f.env.Stopper.Done():
			return
		}
	}
}

// failOver updates this node's loss report, and campaigns where it is this node's turn. It returns when it must be called again, or 0 if
// that is only after a change of the peer table.
func (f *Failover) failOver(now time.Time) (again time.Duration) {
	if !f.env.Host.Running() || !f.env.Cluster.IsVoter(f.env.NodeID) && !f.env.Cluster.Placed() {
		return 0
	}
	if f.env.Disabled != nil && f.env.Disabled() {
		return 0
	}
	views := map[uint64]peers.View{}
	for _, node := range f.env.Cluster.Others() {
		if f.env.Cluster.IsVoter(node) || f.env.Cluster.Placed() {
			views[node] = f.env.Peers.View(node)
		}
	}
	maps.DeleteFunc(f.leaderless, func(groupID uint64, o *leaderlessGroup) bool {
		_, term, known, err := f.env.Host.LeaderOf(groupID)
		return err != nil || known && term > o.Term || o.leaderLives(views[o.leader])
	})
	for _, v := range views {
		if start, lost := f.lost(v); lost {
			f.noteLeaderless(v.Node, start)
		}
	}
	var groups []peers.LostGroup
	agreed := map[uint64]int{} // by lost leader, the number of groups that have just reached a majority of reports
	for _, groupID := range slices.Sorted(maps.Keys(f.leaderless))[:min(len(f.leaderless), peers.MaxReportedGroups)] {
		o := f.leaderless[groupID]
		if o.updateRank(f.env.NodeID, f.env.Timing.RTT, f.env.Cluster.VotersIn(groupID), views, now) {
			agreed[o.leader]++
		}
		if !o.agreed.IsZero() {
			if b := f.voteState(groupID); o.campaigns(b, f.env.Timing.RTT, now) {
				f.Campaign(groupID, o.leader, b.term)
			}
			pause := max(f.env.Timing.RTT/pollsPerRTT, now.Sub(o.agreed)/8)
			again = min(cmp.Or(again, pause), pause)
		}
		groups = append(groups, o.LostGroup)
	}
	f.reportLosses(groups)
	for node, count := range agreed {
		log := f.env.Logger.Warn
		if h := views[node].Hello; h != nil && h.Progress.Leaving { // it has stopped in order, and found no successor
			log = f.env.Logger.Info
		}
		log(electsAtOnce, "node", f.env.Cluster.Name(node), "groups", count)
	}
	return again
}

func (f *Failover) reportLosses(groups []peers.LostGroup) {
	if !slices.Equal(groups, f.LossReport().Groups) {
		f.report.Store(&peers.LossReport{Groups: groups})
		f.env.Announce()
	}
}

// lost reports whether a process of a member has ended, and returns its peers.Hello.Start. A restart is reported once. A refused hello
// proves nothing, since it may come from a clone.
func (f *Failover) lost(v peers.View) (start uint64, lost bool) {
	start = f.starts[v.Node]
	if h := v.AcceptedHello(); h != nil {
		f.starts[v.Node] = h.Start
		return start, start != 0 && start != h.Start
	}
	return start, v.Contact == peers.Gone
}

// noteLeaderless records the groups that a lost process has led.
func (f *Failover) noteLeaderless(node, start uint64) {
	disk := f.env.Space()
	unfit := f.env.Leaving() || disk.Full || disk.Degraded || f.env.Disk.Status().State.Sick()
	for _, l := range f.env.Groups() {
		leader, term := l.LedBy()
		if leader != node || f.leaderless[l.ID()] != nil || !f.env.Cluster.VotesIn(l.ID(), f.env.NodeID) {
			continue
		}
		g := peers.LostGroup{Group: l.ID(), Term: term, Passes: unfit || l.Lag() > group.MaxLag || l.IsRestoring()}
		g.LastTerm, g.LastIndex = l.LastEntry()
		f.leaderless[l.ID()] = &leaderlessGroup{LostGroup: g, leader: node, start: start, rank: -1}
	}
}

// voteState returns the state of this node's replica. With Dragonboat's Pebble store, the vote and the commit index are not available.
func (f *Failover) voteState(groupID uint64) voteState {
	var stored raftio.RaftState
	if f.env.Host.LogStore() != nil {
		// An error means that nothing is stored.
		stored, _ = f.env.Host.LogStore().ReadRaftState(groupID, f.env.Cluster.ReplicaID(groupID), 0)
	}
	_, term, known, err := f.env.Host.LeaderOf(groupID) // read second, since Dragonboat shows a new leader before it stores the term
	l := f.env.Group(groupID)
	if err != nil || l == nil {
		return voteState{}
	}
	return voteState{
		term: term, refused: !known && stored.State.Term == term && stored.State.Vote == 0,
		unapplied: stored.State.Commit > l.AppliedIndex(),
	}
}

// Campaign makes the replica start an election, if it is still a follower in that term and has applied all committed entries. from is
// another member, which stands in as the sender.
func (f *Failover) Campaign(groupID, from, term uint64) {
	if term == 0 { // Dragonboat would take the message in any term
		return
	}
	f.env.Inject([]pb.Message{{Type: pb.TimeoutNow, ShardID: groupID, From: from, To: f.env.Cluster.ReplicaID(groupID), Term: term}})
}

const (
	pollsPerRTT = 25 // while an election is under way
	passRTT     = 2  // how long the first survivor may apply entries before it lets the next one campaign

	electsAtOnce = "the process of a node has ended; its groups elect new leaders at once"
)
