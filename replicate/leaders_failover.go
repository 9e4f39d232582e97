package replicate

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// failover starts elections as soon as the process of a leader has ended. Anyone may call lossReport and campaign.
type failover struct {
	env    failoverEnv
	report atomic.Pointer[lossReport] // never modified; nil means empty

	// owned by watchLeaders
	starts  map[uint64]uint64  // the last accepted hello.Start, by node
	orphans map[uint64]*orphan // by group
}

// failoverEnv is what a failover needs from its node.
type failoverEnv struct {
	NodeID  uint64
	Timing  timings
	Logger  *slog.Logger
	Cluster *clusterMap
	Peers   *peers
	Stopper *stopper
	Host    failoverHost

	// Groups returns the groups of which the node has a replica, and Group one of them, or nil.
	Groups func() []failoverGroup
	Group  func(groupID uint64) failoverGroup

	Space   func() spaceReport // the node's own disk
	Leaving func() bool        // the node is giving up its leaderships

	// Inject passes messages to the node's replicas as if another node had sent them.
	Inject func([]pb.Message)

	// Announce sends a hello to all members now.
	Announce func()

	// Disabled lets a test choose the candidates itself, for as long as it returns true. It may be nil.
	Disabled func() bool
}

// failoverHost is what a failover needs from Dragonboat. raftHost implements it, and describes the methods.
type failoverHost interface {
	running() bool
	logStore() *raftlog.Store
	leaderOf(groupID uint64) (leader, term uint64, known bool, err error)
}

// failoverGroup is a Raft group of which the node has a replica. shardLog implements it, and describes the methods.
type failoverGroup interface {
	id() uint64
	ledBy() (leader, term uint64)
	lastEntry() (term, index uint64)
	appliedIndex() uint64
	lag() uint64
	isRestoring() bool
}

// newFailover returns a failover that has lost no leader.
func newFailover(env failoverEnv) *failover {
	return &failover{env: env, starts: map[uint64]uint64{}, orphans: map[uint64]*orphan{}}
}

// lossReport returns the section of a hello that lists the groups whose leader this node has lost.
func (f *failover) lossReport() lossReport {
	if r := f.report.Load(); r != nil {
		return *r
	}
	return lossReport{}
}

// watchLeaders starts elections for the groups whose leader's process is gone, until Close.
func (f *failover) watchLeaders() {
	defer f.reportLosses(nil) // the others must not wait for this node to campaign
	for {
		changed := f.env.Peers.changed()
		var poll <-chan time.Time
		if again := f.failOver(time.Now()); again > 0 {
			poll = time.After(again)
		}
		select {
		case <-changed:
		case <-poll:
		case <-f.env.Stopper.done():
			return
		}
	}
}

// failOver does what can be done now. It returns when to look again; 0: at the next hello or change of a contact.
func (f *failover) failOver(now time.Time) (again time.Duration) {
	if !f.env.Host.running() || !f.env.Cluster.isVoter(f.env.NodeID) && !f.env.Cluster.placed() {
		return 0
	}
	if f.env.Disabled != nil && f.env.Disabled() {
		return 0
	}
	views := map[uint64]peerView{}
	for _, node := range f.env.Cluster.others() {
		if f.env.Cluster.isVoter(node) || f.env.Cluster.placed() {
			views[node] = f.env.Peers.view(node)
		}
	}
	maps.DeleteFunc(f.orphans, func(groupID uint64, o *orphan) bool {
		_, term, known, err := f.env.Host.leaderOf(groupID)
		return err != nil || known && term > o.Term || o.leaderLives(views[o.leader])
	})
	for _, v := range views {
		if start, lost := f.lost(v); lost {
			f.adoptOrphans(v.node, start)
		}
	}
	var groups []lostGroup
	agreed := map[uint64]int{} // just now, by leader
	for _, groupID := range slices.Sorted(maps.Keys(f.orphans))[:min(len(f.orphans), mostReported)] {
		o := f.orphans[groupID]
		if o.place(f.env.NodeID, f.env.Timing.RTT, f.env.Cluster.votersIn(groupID), views, now) {
			agreed[o.leader]++
		}
		if !o.agreed.IsZero() {
			if b := f.ballot(groupID); o.campaigns(b, f.env.Timing.RTT, now) {
				f.campaign(groupID, o.leader, b.term)
			}
			pause := max(f.env.Timing.RTT/pollsPerRTT, now.Sub(o.agreed)/8)
			again = min(cmp.Or(again, pause), pause)
		}
		groups = append(groups, o.lostGroup)
	}
	f.reportLosses(groups)
	for node, count := range agreed {
		f.env.Logger.Warn(electsAtOnce, "node", node, "groups", count)
	}
	return again
}

func (f *failover) reportLosses(groups []lostGroup) {
	if !slices.Equal(groups, f.lossReport().Groups) {
		f.report.Store(&lossReport{Groups: groups})
		f.env.Announce()
	}
}

// lost reports whether a process of a member has ended, and returns its hello.Start. A restart is reported once. A refused hello proves
// nothing, since it may come from a clone.
func (f *failover) lost(v peerView) (start uint64, lost bool) {
	start = f.starts[v.node]
	if h := v.accepted(); h != nil {
		f.starts[v.node] = h.Start
		return start, start != 0 && start != h.Start
	}
	return start, v.contact == contactGone
}

// adoptOrphans notes the groups that a lost process has led.
func (f *failover) adoptOrphans(node, start uint64) {
	disk := f.env.Space()
	unfit := f.env.Leaving() || disk.Full || disk.Degraded
	for _, l := range f.env.Groups() {
		leader, term := l.ledBy()
		if leader != node || f.orphans[l.id()] != nil || !f.env.Cluster.votesIn(l.id(), f.env.NodeID) {
			continue
		}
		g := lostGroup{Shard: l.id(), Term: term, Passes: unfit || l.lag() > mostLag || l.isRestoring()}
		g.LastTerm, g.LastIndex = l.lastEntry()
		f.orphans[l.id()] = &orphan{lostGroup: g, leader: node, start: start, rank: -1}
	}
}

// ballot returns the state of a replica. The library's own log store does not show the vote and the commit index.
func (f *failover) ballot(groupID uint64) ballot {
	var stored raftio.RaftState
	if f.env.Host.logStore() != nil {
		stored, _ = f.env.Host.logStore().ReadRaftState(groupID, f.env.Cluster.replicaID(groupID), 0) // an error means that nothing is stored
	}
	_, term, known, err := f.env.Host.leaderOf(groupID) // second, since the library shows a new leader before it stores the term
	l := f.env.Group(groupID)
	if err != nil || l == nil {
		return ballot{}
	}
	return ballot{
		term: term, refused: !known && stored.State.Term == term && stored.State.Vote == 0,
		unapplied: stored.State.Commit > l.appliedIndex(),
	}
}

// campaign makes the replica start an election, if it is still a follower in that term and has applied all committed entries. from is
// another member, which stands in as the sender.
func (f *failover) campaign(groupID, from, term uint64) {
	if term == 0 { // the library would take the message in any term
		return
	}
	f.env.Inject([]pb.Message{{Type: pb.TimeoutNow, ShardID: groupID, From: from, To: f.env.Cluster.replicaID(groupID), Term: term}})
}

const (
	pollsPerRTT = 25 // while an election is under way
	passRTT     = 2  // how long the first survivor may apply entries before it lets the next one campaign

	electsAtOnce = "the process of a node has ended; its groups elect new leaders at once"
)
