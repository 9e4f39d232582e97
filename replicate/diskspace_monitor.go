package replicate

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
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// # Disk space
//
// A replica cannot skip an entry, so one that has no space for a publish cannot take the acks behind it either. Therefore publishes are
// refused before they enter the log. A node has two limits:
//
//   - Full: less than Config.MinFreeDisk is free. The node refuses its own callers' publishes, and others take over the groups that it
//     leads. If the members that are up and not full are no majority, all nodes refuse publishes. See spaceadmit.go.
//   - Degraded: the log is down to its reserve of one segment. That happens to a small disk while the others go on. The node drops
//     incoming entries until it has space again, which a small snapshot can bring about. See spacereceive.go.
//
// Long before that, groups stop keeping log that they do not need. See cutForSpace.

const (
	defaultMinFree  = 64 << 20
	snapshotsAtOnce = 4                  // the library's workers for them
	plenty          = math.MaxInt64 / 16 // the space of a disk about which nothing is known
	spaceRTT        = 2                  // between two measurements
	calmRTT         = 20                 // for so long a disk must have space before its problem is over
	resendRTT       = catchUpRTT         // between two attempts to send something to a degraded member
)

// spaceState is the result of a measurement. It is never modified.
type spaceState struct {
	spaceReport
	peers    map[uint64]spaceReport // the other members that are up; Room and Headroom are less what was written since the report
	degraded map[uint64]spaceReport // some of these
	episode  int                    // grows when a further member is degraded

	publishes, moves error               // why such proposals are refused; nil: they are not
	groups           map[uint64]refusals // likewise for single groups of a placed cluster, whose hosts lack space
	spared           bool                // the others are a majority that has its reserve
	dropping         bool                // incoming entries are dropped
	scarce           bool                // the log says so
	snapshots        bool                // there is space to begin one

	segment int64 // size of a file of the log

	tight           bool  // the logs are large for the headroom
	keep            int64 // bytes of garbage that a group may then keep in its log,
	keepForFollower int64 // and for a follower that lags
}

// lacked reports whether another member had no space for a snapshot of a group.
func (s *spaceState) lacked(groupID uint64) bool {
	for _, r := range s.degraded {
		if slices.Contains(r.Lacking, groupID) {
			return true
		}
	}
	return false
}

// unmeasured is the state before the first measurement.
var unmeasured = spaceState{snapshots: true}

// space watches the disk of a node, and decides what the node may store. Its methods may be called concurrently.
type space struct {
	env     spaceEnv
	segment int64         // size of a file of the log
	minFree int64         // Config.MinFreeDisk, within its limits
	kick    chan struct{} // makes watchSpace measure now; capacity 1

	state                   atomic.Pointer[spaceState]
	spent                   atomic.Int64 // bytes that this node has proposed
	arrived                 atomic.Int64 // bytes of entries from other nodes since the last measurement
	publishLimit, moveLimit atomic.Int64 // up to which value of spent such proposals are accepted

	measuring sync.Mutex // held during a measurement, and guards heard; taken before the locks of the groups
	heard     map[uint64]heardReport

	mu       sync.Mutex    // guards below; leaf
	measured chan struct{} // closed after the next measurement; nil while nobody waits for that
	intake
}

// spaceEnv is what a space needs from its node.
type spaceEnv struct {
	NodeID       uint64
	Dir          string
	MinFreeDisk  int64 // from Config; 0 means the default
	SegmentBytes int   // size of a file of the log; 0 means the default
	Timing       timings
	Logger       *slog.Logger

	// Probe measures the volume of Dir. nil means storage.DiskSpace.
	Probe func(dir string) (free, total int64, err error)

	Cluster  *clusterMap
	Peers    *peers
	Problems *problems
	Stopper  *stopper
	Host     spaceHost

	// Groups returns the groups of which the node has a replica, and Group one of them, or nil.
	Groups func() []storedGroup
	Group  func(groupID uint64) storedGroup

	// RoomToReceive returns the room that another node needs for this node's snapshot of a group. ok is false if it has no replica.
	RoomToReceive func(groupID, node uint64) (bytes int64, ok bool)

	// Announce sends a hello to all members now.
	Announce func()

	// Low is called after each measurement that finds the node unfit to lead more groups.
	Low func()

	// Pressure is called after each measurement while this disk or another one is short of space. roomy is when this node last had
	// space, or when a majority last had none.
	Pressure func(state *spaceState, roomy, now time.Time)
}

// spaceHost is the part of a node's Raft host that says where its log is.
type spaceHost interface {
	running() bool
	logStore() *raftlog.Store
}

// storedGroup is a Raft group of which the node has a replica.
type storedGroup interface {
	id() uint64
	usage() usage

	// appliedIndex returns the last Raft entry that the replica has applied.
	appliedIndex() uint64

	// isRestoring reports whether the replica is restoring a snapshot.
	isRestoring() bool

	// bodyBytes returns how much of the log holds messages.
	bodyBytes() int64
}

// usage is the disk space that groups take, or are about to take.
type usage struct {
	pending   int64 // bytes that this node has proposed and not applied yet
	logged    int64 // bytes that snapshots could free at most
	snapshots int64 // bytes that the next snapshots take, as far as they are written at the same time
}

// newSpace returns a space that refuses nothing, but makes publishes wait for the first measurement.
func newSpace(env spaceEnv) *space {
	if env.Probe == nil {
		env.Probe = storage.DiskSpace
	}
	s := &space{env: env, kick: make(chan struct{}, 1), heard: map[uint64]heardReport{}}
	s.segment = int64(cmp.Or(env.SegmentBytes, storage.DefaultSegmentBytes))
	s.minFree = min(max(cmp.Or(env.MinFreeDisk, defaultMinFree), s.segment), plenty)
	s.intake = intake{arriving: map[uint64]arrival{}, lacking: map[uint64]uint64{}, resent: map[[2]uint64]time.Time{}}
	return s
}

// limitLog returns the options of the node's log with its limits for disk space.
func (s *space) limitLog(log raftlog.Options) raftlog.Options {
	log.Storage.MinFree = s.minFree
	log.MakeRoom = func() bool { return releaseBallast(s.env.Dir, 0) }
	return log
}

// report returns the section of a hello that describes the disk.
func (s *space) report() spaceReport { return s.now().spaceReport }

// measureSoon asks for a measurement, and does not wait for it.
func (s *space) measureSoon() { signal(s.kick) }

// scarce reports whether publishes on this node are refused now.
func (s *space) scarce() bool { return s.now().publishes != nil }

// usageOf adds up the usage of groups.
func usageOf(groups []storedGroup) (total usage) {
	var largest int64
	for _, g := range groups {
		u := g.usage()
		total.pending += u.pending
		total.logged += u.logged
		total.snapshots += u.snapshots
		largest = max(largest, u.snapshots)
	}
	total.snapshots = min(total.snapshots, snapshotsAtOnce*largest)
	return total
}

// heardReport is a hello, and how much the local log had written before that came.
type heardReport struct {
	hello   *hello
	written int64
}

// now returns the last measurement.
func (s *space) now() *spaceState { return cmp.Or(s.state.Load(), &unmeasured) }

// reserve is the room that a node keeps while the others can do without it. Its last reserve is for votes and the records of snapshots.
func (s *space) reserve() int64     { return s.segment }
func (s *space) lastReserve() int64 { return s.segment / 16 }
func (s *space) ballast() int64     { return s.segment / 2 }

// exhausted reports whether the log is down to its last reserve.
func (s *space) exhausted() bool {
	state := s.now()
	return state.dropping && state.Room < s.lastReserve()
}

// nextMeasurement asks for a measurement, and returns a channel that is closed after it.
func (s *space) nextMeasurement() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.measured == nil {
		s.measured = make(chan struct{})
	}
	signal(s.kick)
	return s.measured
}

// arrive counts entries of other nodes, and measures early if they take much of the headroom. A guest stores none of its entries, so only
// this node's report can stop it before the reserve is gone.
func (s *space) arrive(bytes int) {
	if s.arrived.Add(int64(bytes)) > max(s.now().Headroom/4, s.segment/16) {
		signal(s.kick)
	}
}

// measureDisk measures the disk of this node. total is 0 if the system does not report it.
func (s *space) measureDisk() (d storage.Space, total int64) {
	free, total, err := s.env.Probe(s.env.Dir)
	d.Free = free
	d.Idle = true
	if s.env.Host.logStore() != nil {
		d = s.env.Host.logStore().Space()
	} else if err != nil {
		d.Free = -1
	}
	if d.Free < 0 {
		d.Free = plenty
		return d, 0
	}
	d.Free = min(d.Free, plenty)
	return d, max(total, d.Free, 1)
}

// measureSpace renews the state and the limits. The node must be running.
func (s *space) measureSpace() *spaceState {
	s.measuring.Lock()
	defer s.measuring.Unlock()
	s.arrived.Store(0)
	// In this order, so that a proposal which moves on meanwhile counts twice and never not at all.
	spent, logs := s.spent.Load(), s.env.Groups()
	u := usageOf(logs)
	d, total := s.measureDisk()

	before, next := s.now(), &spaceState{scarce: d.Scarce, segment: s.segment}
	next.Total = total
	if total > 0 {
		next.Free = d.Free
	}
	needs := d.Checkpoint + u.snapshots
	next.Room = d.Prepared + max(d.Free-needs, 0)/s.segment*s.segment
	next.Headroom = d.Free - needs - s.minFree
	if s.env.Host.logStore() != nil {
		next.Headroom += d.Prepared - 2*s.segment // the log always prepares two
	} else {
		next.Room = max(d.Free-needs, 0)
	}
	s.hearSpace(next, before, d.Written)
	next.snapshots = s.env.Host.logStore() == nil || d.Free >= s.segment || d.Free+ballastSize(s.env.Dir) >= s.lastReserve()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.settleLocked(next, d, logs, time.Now(), s.env.Timing.RTT)
	next.Full = next.Headroom <= 0 || next.Degraded
	next.tight = s.env.Host.logStore() != nil && next.Headroom < 2*u.logged
	next.keep = max(next.Headroom/8, s.segment/4) / int64(max(len(logs), 1))
	next.keepForFollower = max(next.Headroom/2, s.segment/4)
	s.limitProposals(next, spent-u.pending, &storage.LowDiskError{Dir: s.env.Dir, Free: d.Free, MinFree: s.minFree, Checkpoint: needs})
	if s.measured != nil {
		close(s.measured)
		s.measured = nil
	}
	return next
}

// hearSpace adds what the other members have reported. They store what this node stores, so a report is out of date by what the local log
// has written since. A member of an earlier release reports nothing, and counts as having space.
func (s *space) hearSpace(next, before *spaceState, written int64) {
	next.peers = map[uint64]spaceReport{}
	next.degraded = map[uint64]spaceReport{}
	next.episode = before.episode
	for _, node := range s.env.Cluster.others() {
		v := s.env.Peers.view(node)
		if v.contact != contactUp || v.refusal != nil {
			continue
		}
		r := spaceReport{Room: plenty, Headroom: plenty}
		if v.hello != nil && !v.earlier && v.hello.Space.Total > 0 {
			if s.heard[node].hello != v.hello {
				s.heard[node] = heardReport{v.hello, s.heard[0].written}
			}
			r = v.hello.Space
			if since := written - s.heard[node].written; !r.Degraded {
				r.Room = r.Room - since
				r.Headroom = r.Headroom - since
			}
		}
		next.peers[node] = r
		if r.Degraded {
			if _, known := before.degraded[node]; !known {
				next.episode++
			}
			next.degraded[node] = r
		}
	}
	s.heard[0] = heardReport{written: written}
	spared := func(groupID uint64) bool {
		voters, reserves := s.env.Cluster.votersIn(groupID), 0
		for node := range voters {
			if r, up := next.peers[node]; up && !r.Degraded && r.Room >= 2*s.reserve() {
				reserves++
			}
		}
		return reserves > len(voters)/2
	}
	next.spared = spared(1)
	if next.Room < ample { // else nothing depends on it
		for _, g := range s.env.Cluster.currentLayout().All() {
			next.spared = next.spared && (!s.env.Cluster.votesIn(g.ID, s.env.NodeID) || spared(g.ID))
		}
	}
}

// degraded returns an error that matches bourse.ErrDiskFull while this node has no disk space to keep up with the others, or while so many
// of these have none that there is no majority. Else it returns nil.
func (s *space) degraded() error {
	switch state := s.now(); {
	case state.Degraded:
		return fmt.Errorf("%w: node %d has %d bytes free in %s, too few to keep up with the cluster; use another node",
			bourse.ErrDiskFull, s.env.NodeID, state.Free, s.env.Dir)
	case len(state.degraded) > 0 && 2*s.storingVoters(state) <= len(s.env.Cluster.voters()):
		return fmt.Errorf("%w: nodes %v have no space to keep up, and the other members that are up are no majority; enlarge their volumes",
			bourse.ErrDiskFull, slices.Sorted(maps.Keys(state.degraded)))
	}
	return nil
}

// storingVoters counts the voters that are up and not degraded, on a node that is not degraded itself.
func (s *space) storingVoters(state *spaceState) (count int) {
	for node := range s.env.Cluster.voters() {
		if r, up := state.peers[node]; node == s.env.NodeID || up && !r.Degraded {
			count++
		}
	}
	return count
}
