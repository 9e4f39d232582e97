package replicate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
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

// spaceReport is the section of a hello that describes the disk.
type spaceReport struct {
	Free, Total int64 // bytes of the file system; 0, 0: unknown
	Full        bool  // it has no room for new messages
	Degraded    bool  // it stores no entries at all, or lacks a snapshot, and so does not count towards a majority

	Room     int64    // bytes that the log can still take
	Headroom int64    // bytes until it is full; may be negative
	Lacking  []uint64 `json:",omitempty"` // the shards whose snapshots it had no space for
}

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

	tight           bool  // the logs are large for the headroom
	keep            int64 // bytes of garbage that a group may then keep in its log,
	keepForFollower int64 // and for a follower that lags
}

// lacked reports whether another member had no space for a snapshot of a group.
func (s *spaceState) lacked(shard uint64) bool {
	for _, r := range s.degraded {
		if slices.Contains(r.Lacking, shard) {
			return true
		}
	}
	return false
}

// unmeasured is the state before the first measurement.
var unmeasured = spaceState{snapshots: true}

// space is what a node knows about its disk. The zero value limits nothing.
type space struct {
	segment int64         // size of a file of the log; 0: the disk is not watched; fixed, as are minFree and kick
	minFree int64         // Config.MinFreeDisk
	kick    chan struct{} // makes watchSpace measure now; capacity 1

	state                   atomic.Pointer[spaceState]
	spent                   atomic.Int64 // bytes that this node has proposed
	arrived                 atomic.Int64 // bytes of entries from other nodes since the last measurement
	publishLimit, moveLimit atomic.Int64 // up to which spent such proposals are accepted

	measuring sync.Mutex // held during a measurement; guards probe and heard; taken before Node.mu and shardLog.mu
	probe     func(dir string) (free, total int64, err error)
	heard     map[uint64]heardReport

	mu       sync.Mutex    // guards below; leaf
	measured chan struct{} // closed after the next measurement; nil: nobody waits for that
	intake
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

func (n *Node) spaceReport() spaceReport { return n.space.now().spaceReport }

// prepareSpace sets the limits before the node starts, and returns the options of the log with them.
func (n *Node) prepareSpace(minFree int64, log raftlog.Options) raftlog.Options {
	s := &n.space
	s.segment = int64(cmp.Or(log.Storage.SegmentBytes, storage.DefaultSegmentBytes))
	s.minFree = min(max(cmp.Or(minFree, defaultMinFree), s.segment), plenty)
	s.kick = make(chan struct{}, 1)
	s.probe = storage.DiskSpace
	s.heard = map[uint64]heardReport{}
	if n.cfg.seams.DiskSpace != nil {
		s.probe = n.cfg.seams.DiskSpace
	}
	s.intake = intake{arriving: map[uint64]arrival{}, lacking: map[uint64]uint64{}, resent: map[[2]uint64]time.Time{}}
	log.Storage.MinFree = s.minFree
	log.MakeRoom = func() bool { return releaseBallast(n.cfg.Dir, 0) }
	return log
}

// watchSpace follows the free space until Close.
func (n *Node) watchSpace() {
	s := &n.space
	if s.segment == 0 {
		return
	}
	w := spaceWatch{node: n, raised: map[uint64]time.Time{}, moved: map[uint64]time.Time{}}
	for {
		pause := n.cfg.RTT
		if n.running() {
			w.act(n.measureSpace(), time.Now())
			pause *= spaceRTT
		}
		if !n.waits(n.cfg.RTT / 25) { // publishers that wait kick all the time
			return
		}
		select {
		case <-n.stop:
			return
		case <-s.kick:
		case <-time.After(pause):
		}
	}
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

// usage is what the groups of a node hold.
type usage struct {
	pending   int64 // bytes that this node has proposed and not applied yet
	logged    int64 // bytes that snapshots could free at most
	snapshots int64 // bytes that the next snapshots take, as far as they are written at the same time
}

func (n *Node) usage(logs []*shardLog) (u usage) {
	var largest int64
	for _, l := range logs {
		l.mu.Lock()
		u.pending += int64(l.unsent + l.flying)
		for _, b := range l.flight {
			u.pending += int64(b.copies * len(b.payload))
		}
		l.mu.Unlock()
		next := l.replica.saved.Load()
		if b, ok := l.replica.bodies().(*logBodies); ok {
			u.logged += b.store.LogBytes(b.id) + b.freed.Load()
		} else {
			next += l.replica.bytes.Load() // it has the bodies
		}
		u.snapshots = u.snapshots + next
		largest = max(largest, next)
	}
	u.snapshots = min(u.snapshots, snapshotsAtOnce*largest)
	return u
}

// diskSpace measures the disk of this node. total is 0 if the system does not report it.
func (n *Node) diskSpace() (d storage.Space, total int64) {
	free, total, err := n.space.probe(n.cfg.Dir)
	d.Free = free
	d.Idle = true
	if n.store != nil {
		d = n.store.Space()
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
func (n *Node) measureSpace() *spaceState {
	s := &n.space
	s.measuring.Lock()
	defer s.measuring.Unlock()
	s.arrived.Store(0)
	// In this order, so that a proposal which moves on meanwhile counts twice and never not at all.
	spent, logs := s.spent.Load(), n.openLogs()
	u := n.usage(logs)
	d, total := n.diskSpace()

	before, next := s.now(), &spaceState{scarce: d.Scarce}
	next.Total = total
	if total > 0 {
		next.Free = d.Free
	}
	needs := d.Checkpoint + u.snapshots
	next.Room = d.Prepared + max(d.Free-needs, 0)/s.segment*s.segment
	next.Headroom = d.Free - needs - s.minFree
	if n.store != nil {
		next.Headroom += d.Prepared - 2*s.segment // the log always prepares two
	} else {
		next.Room = max(d.Free-needs, 0)
	}
	n.hearSpace(next, before, d.Written)
	next.snapshots = n.store == nil || d.Free >= s.segment || d.Free+ballastSize(n.cfg.Dir) >= s.lastReserve()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.settleLocked(next, d, logs, time.Now(), n.cfg.RTT)
	next.Full = next.Headroom <= 0 || next.Degraded
	next.tight = n.store != nil && next.Headroom < 2*u.logged
	next.keep = max(next.Headroom/8, s.segment/4) / int64(max(len(logs), 1))
	next.keepForFollower = max(next.Headroom/2, s.segment/4)
	n.limitProposals(next, spent-u.pending, &storage.LowDiskError{Dir: n.cfg.Dir, Free: d.Free, MinFree: s.minFree, Checkpoint: needs})
	if s.measured != nil {
		close(s.measured)
		s.measured = nil
	}
	return next
}

// hearSpace adds what the other members have reported. They store what this node stores, so a report is out of date by what the local log
// has written since. A member of an earlier release reports nothing, and counts as having space.
func (n *Node) hearSpace(next, before *spaceState, written int64) {
	s := &n.space
	next.peers = map[uint64]spaceReport{}
	next.degraded = map[uint64]spaceReport{}
	next.episode = before.episode
	for _, node := range n.others() {
		v := n.transport.peers.view(node)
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
	spared := func(shard uint64) bool {
		voters, reserves := n.votersIn(shard), 0
		for node := range voters {
			if r, up := next.peers[node]; up && !r.Degraded && r.Room >= 2*s.reserve() {
				reserves++
			}
		}
		return reserves > len(voters)/2
	}
	next.spared = spared(1)
	if next.Room < ample { // else nothing depends on it
		for _, g := range n.placing.layout.Load().All() {
			next.spared = next.spared && (!n.votesIn(g.ID, n.cfg.NodeID) || spared(g.ID))
		}
	}
}

// spaceWatch acts on measurements. watchSpace owns it.
type spaceWatch struct {
	node   *Node
	told   spaceReport          // to the others
	raised map[uint64]time.Time // when each member was last seen full; 0: too many were
	moved  map[uint64]time.Time // when this node last tried to move the leader of each group
	roomy  time.Time            // when this node last had space, or a majority had none
	turn   int                  // counts offers of a group, so that the members get them in turn
}

func (w *spaceWatch) act(state *spaceState, now time.Time) {
	n, s := w.node, &w.node.space
	if state.Full != w.told.Full || state.Degraded != w.told.Degraded {
		n.transport.greetNow()
	}
	if state.Degraded && !w.told.Degraded { // its problem is mostly raised already, and only gets another text
		n.cfg.Logger.Warn("this node is degraded: it has too little disk space to keep up with the others", "free", state.Free)
	}
	w.told = state.spaceReport
	w.report(state, now)
	if !state.Full || n.quorumOf(state, 1, headroomOf) <= 0 || w.roomy.IsZero() {
		w.roomy = now
	}
	if n.store != nil {
		if state.Headroom < 4*s.segment || state.scarce { // so much garbage a busy log tolerates
			n.store.Reclaim()
		}
		if state.Free > 2*s.ballast() || state.Total == 0 {
			resizeBallast(n.cfg.Dir, func(int64) int64 { return s.ballast() })
		}
	}
	if state.Headroom < s.segment || state.Degraded {
		n.pause.Store(max(n.pause.Load(), 2)) // spread takes no group
	}
	if state.tight || len(state.degraded) > 0 || state.Full || len(w.raised) > 0 {
		for _, l := range n.openLogs() {
			w.moveLeader(l, state, now)
			l.poke() // for compact
		}
	}
}

// moveLeader takes a group from a full leader, where the broker could not run schedules. A degraded leader cannot store the notes of such a
// handover, and earlier releases take nothing. Then the leader asks the library itself.
func (w *spaceWatch) moveLeader(l *shardLog, state *spaceState, now time.Time) {
	n := w.node
	leader, term := l.ledBy()
	gives := leader == n.cfg.NodeID && (state.dropping || now.Sub(w.roomy) > 4*n.attempt())
	if !gives && (state.publishes != nil || !state.peers[leader].Full) || now.Sub(w.moved[l.shard]) < 2*n.attempt() {
		return
	}
	var able []uint64
	for node, r := range state.peers {
		if !r.Degraded && n.votesIn(l.shard, node) && (state.dropping || r.Headroom >= n.space.segment) {
			able = append(able, node)
		}
	}
	if !gives && state.Headroom >= n.space.segment && l.mayLead(false) {
		able = append(able, n.cfg.NodeID)
	}
	if len(able) == 0 {
		return
	}
	slices.Sort(able)
	if gives {
		w.turn++
		w.moved[l.shard] = now
		_ = n.transfer(l.shard, able[w.turn%len(able)]) // it is repeated
	} else if able[l.shard%uint64(len(able))] == n.cfg.NodeID && l.lag() <= mostLag {
		w.moved[l.shard] = now
		l.wanted.Store(term)
	}
}

// report raises and clears the problems of all members.
func (w *spaceWatch) report(state *spaceState, now time.Time) {
	n := w.node
	raise := func(node uint64, text string) {
		w.raised[node] = now
		n.transport.problems.raise(problemDiskFull, node, text)
	}
	all := maps.Clone(state.peers)
	all[n.cfg.NodeID] = state.spaceReport
	for node, r := range all {
		switch {
		case r.Degraded:
			raise(node, fmt.Sprintf("node %d has %d MiB of disk space free, too little to keep up with the others, so it does not count "+
				"towards a majority; enlarge its volume or drain the queues, and it catches up by itself", node, r.Free>>20))
		case r.Full:
			raise(node, fmt.Sprintf("node %d has %d MiB of disk space free, which is at the limit of Config.MinFreeDisk, so it refuses "+
				"publishes; drain the queues, free space or enlarge its volume", node, r.Free>>20))
		}
	}
	if state.publishes != nil && n.quorumOf(state, 1, headroomOf) <= 0 && len(all) > 1 {
		raise(0, "all nodes refuse publishes, since the members that are up and have disk space are no majority; consumers still work, "+
			"so drain the queues, free space, enlarge the volumes or start the missing members")
	}
	maps.DeleteFunc(w.raised, func(node uint64, at time.Time) bool {
		over := now.Sub(at) > calmRTT*n.cfg.RTT
		if over {
			n.transport.problems.clear(problemDiskFull, node)
		}
		return over
	})
}

var _ engine.Limited = (*Node)(nil)

// Scarce reports whether publishes on this node get ErrDiskFull now.
func (n *Node) Scarce() bool { return n.space.now().publishes != nil }

// Degraded returns an error that matches bourse.ErrDiskFull while this node has no disk space to keep up with the others, or while so many
// of these have none that there is no majority. Else it returns nil.
func (n *Node) Degraded() error {
	switch state := n.space.now(); {
	case state.Degraded:
		return fmt.Errorf("%w: node %d has %d bytes free in %s, too few to keep up with the cluster; use another node",
			bourse.ErrDiskFull, n.cfg.NodeID, state.Free, n.cfg.Dir)
	case len(state.degraded) > 0 && 2*n.storingVoters(state) <= len(n.voters()):
		return fmt.Errorf("%w: nodes %v have no space to keep up, and the other members that are up are no majority; enlarge their volumes",
			bourse.ErrDiskFull, slices.Sorted(maps.Keys(state.degraded)))
	}
	return nil
}

// storingVoters counts the voters that are up and not degraded, on a node that is not degraded itself.
func (n *Node) storingVoters(state *spaceState) (count int) {
	for node := range n.voters() {
		if r, up := state.peers[node]; node == n.cfg.NodeID || up && !r.Degraded {
			count++
		}
	}
	return count
}
