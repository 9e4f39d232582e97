package diskspace

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/storage"
)

const (
	snapshotsAtOnce = 4                     // the number of Dragonboat's snapshot workers
	Unlimited       = math.MaxInt64 / 16    // the space of a disk about which nothing is known
	measureRTT      = 2                     // RTTs between two measurements
	clearRTT        = 20                    // RTTs for which a disk must have space before its problem is cleared
	resendRTT       = flowcontrol.ResendRTT // RTTs between two attempts to send to a degraded member
)

// State is the result of a measurement. It is never modified.
type State struct {
	peers.SpaceReport
	// Peers has the other members that are up. Room and Headroom are reduced by what this node has written since the report.
	Peers         map[uint64]peers.SpaceReport
	DegradedPeers map[uint64]peers.SpaceReport // the degraded members among Peers
	Episode       int                          // grows when a further member is degraded

	PublishErr, moveErr error               // why publishes and moves are refused, or nil
	groups              map[uint64]refusals // the same for each group of a placed cluster whose hosts lack space
	dispensable         bool                // the other nodes are a majority with enough room, so they can do without this one
	Dropping            bool                // incoming entries are dropped
	scarce              bool                // the log reports that it is short of space
	CanSnapshot         bool                // there is space to begin a snapshot

	SegmentBytes int64 // size of a file of the log

	Tight           bool  // the logs are large for the headroom
	Keep            int64 // bytes of garbage that a group may keep in its log while Tight is set
	KeepForFollower int64 // the same for garbage that a lagging follower still needs
}

// Lacked reports whether another member had no space for a snapshot of a group.
func (s *State) Lacked(groupID uint64) bool {
	for _, r := range s.DegradedPeers {
		if slices.Contains(r.Lacking, groupID) {
			return true
		}
	}
	return false
}

// unmeasured is the state before the first measurement.
var unmeasured = State{CanSnapshot: true}

// Monitor watches the disk of a node, and decides what the node may store. Its methods may be called concurrently.
type Monitor struct {
	env     Env
	segment int64         // size of a file of the log
	minFree int64         // Config.MinFreeDisk, within its limits
	kick    chan struct{} // makes Run measure now; capacity 1

	state                   atomic.Pointer[State]
	spent                   atomic.Int64 // bytes that this node has proposed
	arrived                 atomic.Int64 // bytes of entries from other nodes since the last measurement
	publishLimit, moveLimit atomic.Int64 // the values of spent up to which publishes and moves are accepted

	measuring sync.Mutex // held during a measurement, and guards below; taken before the locks of the groups
	heard     map[uint64]heardReport
	heardAt   int64 // what the local log had written when heard was last updated

	mu       sync.Mutex    // guards below; leaf
	measured chan struct{} // closed after the next measurement; nil while nobody waits for that
	intake
}

// Env is what a Monitor needs from its node.
type Env struct {
	NodeID       uint64
	Dir          string
	MinFreeDisk  int64 // from Config; 0 means the default
	SegmentBytes int   // size of a file of the log; 0 means the default
	Timing       timing.Timeouts
	Logger       *slog.Logger

	// Probe measures the volume of Dir. nil means storage.DiskSpace.
	Probe func(dir string) (free, total int64, err error)

	Cluster  *clustermap.Map
	Peers    *peers.Table
	Problems *problems.List
	Stopper  *stopper.Stopper
	Host     Host

	Shortages *shortage.Watch // may be nil

	// Groups returns the groups of which the node has a replica, and Group one of them, or nil.
	Groups func() []Group
	Group  func(groupID uint64) Group

	// RoomToReceive returns the room that another node needs for this node's snapshot of a group. ok is false if it has no replica.
	RoomToReceive func(groupID, node uint64) (bytes int64, ok bool)

	// Announce sends a hello to all members now.
	Announce func()

	// Low is called after each measurement that finds the node unfit to lead more groups.
	Low func()

	// Pressure is called after each measurement while this disk or another one is short of space. roomy is when this node last had
	// space, or when a majority last had none.
	Pressure func(state *State, roomy, now time.Time)
}

// Host is the part of a node's Raft host that says where its log is.
type Host interface {
	Running() bool
	LogStore() *raftlog.Store
}

// Group is a Raft group of which the node has a replica.
type Group interface {
	ID() uint64
	Usage() Usage

	// AppliedIndex returns the last Raft entry that the replica has applied.
	AppliedIndex() uint64

	// IsRestoring reports whether the replica is restoring a snapshot.
	IsRestoring() bool

	// BodyBytes returns how much of the log holds messages.
	BodyBytes() int64
}

// Usage is the disk space that groups take, or are about to take.
type Usage struct {
	Pending   int64 // bytes that this node has proposed and not applied yet
	Logged    int64 // bytes that snapshots could free at most
	Snapshots int64 // bytes that the next snapshots take, as far as they are written at the same time
}

// New returns a monitor that refuses nothing yet, but makes publishes wait for the first measurement.
func New(env Env) *Monitor {
	if env.Probe == nil {
		env.Probe = storage.DiskSpace
	}
	s := &Monitor{env: env, kick: make(chan struct{}, 1), heard: map[uint64]heardReport{}}
	s.segment = int64(cmp.Or(env.SegmentBytes, storage.DefaultSegmentBytes))
	s.minFree = minFreeOf(env.MinFreeDisk, s.segment)
	s.intake = intake{arriving: map[uint64]arrival{}, lacking: map[uint64]uint64{}, resent: map[[2]uint64]time.Time{}}
	return s
}

// Report returns the section of a hello that describes the disk.
func (s *Monitor) Report() peers.SpaceReport { return s.State().SpaceReport }

// MeasureSoon asks for a measurement, and does not wait for it.
func (s *Monitor) MeasureSoon() { chans.Notify(s.kick) }

// Scarce reports whether publishes on this node are refused now.
func (s *Monitor) Scarce() bool { return s.State().PublishErr != nil }

// Headroom returns how many bytes this node takes before it refuses publishes.
func (s *Monitor) Headroom() int64 {
	switch state := s.State(); {
	case state.PublishErr != nil:
		return 0
	case state.Total == 0:
		return Unlimited
	default:
		return state.Headroom
	}
}

// usageOf adds up the usage of groups.
func usageOf(groups []Group) (total Usage) {
	var largest int64
	for _, g := range groups {
		u := g.Usage()
		total.Pending += u.Pending
		total.Logged += u.Logged
		total.Snapshots += u.Snapshots
		largest = max(largest, u.Snapshots)
	}
	total.Snapshots = min(total.Snapshots, snapshotsAtOnce*largest)
	return total
}

// heardReport is a member's hello, and how much the local log had written before the hello arrived.
type heardReport struct {
	hello   *peers.Hello
	written int64
}

// State returns the last measurement.
func (s *Monitor) State() *State { return cmp.Or(s.state.Load(), &unmeasured) }

// nextMeasurement asks for a measurement, and returns a channel that is closed after it.
func (s *Monitor) nextMeasurement() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.measured == nil {
		s.measured = make(chan struct{})
	}
	chans.Notify(s.kick)
	return s.measured
}

// NoteIncoming counts entries of other nodes, and measures early if they take much of the headroom. A proxy stores none of its entries, so
// only this node's report can stop it before the reserve is gone.
func (s *Monitor) NoteIncoming(bytes int) {
	if s.arrived.Add(int64(bytes)) > max(s.State().Headroom/4, s.segment/16) {
		chans.Notify(s.kick)
	}
}

// measureDisk measures the disk of this node. total is 0 if the system does not report it.
func (s *Monitor) measureDisk() (d storage.Space, total int64) {
	free, total, err := s.env.Probe(s.env.Dir)
	d.Free = free
	d.Idle = true
	if s.env.Host.LogStore() != nil {
		d = s.env.Host.LogStore().Space()
	} else if err != nil {
		d.Free = -1
	}
	if d.Free < 0 {
		d.Free = Unlimited
		return d, 0
	}
	d.Free = min(d.Free, Unlimited)
	return d, max(total, d.Free, 1)
}

// Measure renews the state and the limits. The node must be running.
func (s *Monitor) Measure() *State {
	s.measuring.Lock()
	defer s.measuring.Unlock()
	s.arrived.Store(0)
	// The order matters: a proposal that is stored meanwhile may be counted twice, but is never missed.
	spent, logs := s.spent.Load(), s.env.Groups()
	u := usageOf(logs)
	d, total := s.measureDisk()

	before, next := s.State(), &State{scarce: d.Scarce, SegmentBytes: s.segment}
	next.Total = total
	if total > 0 {
		next.Free = d.Free
	}
	needs := d.Checkpoint + u.Snapshots
	next.Room = d.Prepared + max(d.Free-needs, 0)/s.segment*s.segment
	next.Headroom = d.Free - needs - s.minFree
	if s.env.Host.LogStore() != nil {
		next.Headroom += d.Prepared - 2*s.segment // the log always preallocates two segments
	} else {
		next.Room = max(d.Free-needs, 0)
	}
	s.addPeerReports(next, before, d.Written)
	next.CanSnapshot = s.env.Host.LogStore() == nil || d.Free >= s.segment || d.Free+datadir.BallastSize(s.env.Dir) >= s.lastReserve()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.renewCreditLocked(next, d, logs, time.Now(), s.env.Timing.RTT)
	next.Full = next.Headroom <= 0 || next.Degraded
	next.Tight = s.env.Host.LogStore() != nil && next.Headroom < 2*u.Logged
	next.Keep = max(next.Headroom/8, s.segment/4) / int64(max(len(logs), 1))
	next.KeepForFollower = max(next.Headroom/2, s.segment/4)
	s.limitProposals(next, spent-u.Pending, &storage.LowDiskError{Dir: s.env.Dir, Free: d.Free, MinFree: s.minFree, Checkpoint: needs})
	if s.measured != nil {
		close(s.measured)
		s.measured = nil
	}
	return next
}

// addPeerReports adds what the other members have reported. They store the same entries as this node, so each report is reduced by what the
// local log has written since it arrived. A member that has reported nothing counts as having space.
func (s *Monitor) addPeerReports(next, before *State, written int64) {
	next.Peers = map[uint64]peers.SpaceReport{}
	next.DegradedPeers = map[uint64]peers.SpaceReport{}
	next.Episode = before.Episode
	for _, node := range s.env.Cluster.Others() {
		v := s.env.Peers.View(node)
		if v.Contact != peers.Up || v.Refusal != nil {
			continue
		}
		r := peers.SpaceReport{Room: Unlimited, Headroom: Unlimited}
		if v.Hello != nil && v.Hello.Space.Total > 0 {
			if s.heard[node].hello != v.Hello {
				s.heard[node] = heardReport{v.Hello, s.heardAt}
			}
			r = v.Hello.Space
			if since := written - s.heard[node].written; !r.Degraded {
				r.Room -= since
				r.Headroom -= since
			}
		}
		next.Peers[node] = r
		if r.Degraded {
			if _, known := before.DegradedPeers[node]; !known {
				next.Episode++
			}
			next.DegradedPeers[node] = r
		}
	}
	s.heardAt = written
	members := s.env.Cluster.Members()
	maps.DeleteFunc(s.heard, func(node uint64, _ heardReport) bool { return members[node] == "" })
	dispensable := func(groupID uint64) bool {
		voters, reserves := s.env.Cluster.VotersIn(groupID), 0
		for node := range voters {
			if r, up := next.Peers[node]; up && !r.Degraded && r.Room >= 2*s.reserve() {
				reserves++
			}
		}
		return reserves > len(voters)/2
	}
	next.dispensable = dispensable(1)
	if next.Room < ampleBytes { // with ample room the result does not matter
		for _, g := range s.env.Cluster.Layout().All() {
			next.dispensable = next.dispensable && (!s.env.Cluster.VotesIn(g.ID, s.env.NodeID) || dispensable(g.ID))
		}
	}
}

// Degraded returns an error that matches bourse.ErrDiskFull while this node has too little disk space to keep up with the others, or while
// so many other nodes are degraded that there is no majority. Otherwise it returns nil.
func (s *Monitor) Degraded() error {
	switch state := s.State(); {
	case state.Degraded:
		return fmt.Errorf("%w: node %s has %d bytes free in %s, too few to keep up with the cluster; use another node",
			bourse.ErrDiskFull, s.env.Cluster.Name(s.env.NodeID), state.Free, s.env.Dir)
	case len(state.DegradedPeers) > 0 && 2*s.storingVoters(state) <= len(s.env.Cluster.Voters()):
		return fmt.Errorf("%w: nodes %s have no space to keep up, and the other members that are up are no majority; enlarge their volumes",
			bourse.ErrDiskFull, s.env.Cluster.Names().List(slices.Sorted(maps.Keys(state.DegradedPeers))))
	}
	return nil
}

// storingVoters counts the voters that are up and not degraded, on a node that is not degraded itself.
func (s *Monitor) storingVoters(state *State) (count int) {
	for node := range s.env.Cluster.Voters() {
		if r, up := state.Peers[node]; node == s.env.NodeID || up && !r.Degraded {
			count++
		}
	}
	return count
}
