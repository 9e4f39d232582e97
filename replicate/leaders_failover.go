package replicate

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// # Failover
//
// Raft waits 10 to 20 RTT before it replaces a leader, since silence may be a pause. A process that has ended leaves no doubt: its port
// refuses connections, or another process answers there. Then the survivors elect at once:
//
//  1. Each survivor lists in its hello the groups that the process led, with the term and the end of its own log.
//  2. When a majority lists a group in the same term, each of them ranks those reports in the same way.
//  3. Only the first one campaigns, so the vote is not split. It hands its replica a TimeoutNow message, as a leader does for a transfer.
//  4. A report can miss entries that were still being written. If a survivor refuses its vote because its log is longer after all,
//     that survivor campaigns next.
//
// TimeoutNow skips PreVote and would depose a live leader, which is why it takes a majority. Only liveness depends on all this: the
// election is an ordinary one, and the library's timers keep running for whatever is not covered here.

// failover is the state of watchLeaders.
type failover struct {
	report atomic.Pointer[lossReport] // never modified; nil: empty
	off    atomic.Bool                // tests that choose the candidates set it

	// owned by watchLeaders
	starts  map[uint64]uint64  // the last accepted hello.Start, by node
	orphans map[uint64]*orphan // by group
}

// lossReport is the section of a hello that lists the groups whose leader a node has lost.
type lossReport struct {
	Groups []lostGroup `json:",omitempty"` // by ascending shard
}

// lostGroup is one node's report on one group. Only Passes ever changes, so that all nodes arrive at the same ranking. The names are
// short since a hello may list hundreds of them.
type lostGroup struct {
	Shard     uint64 `json:"s"`
	Term      uint64 `json:"t"` // of the lost leader
	LastTerm  uint64 `json:"e"` // of the last entry in the log
	LastIndex uint64 `json:"i"`
	Passes    bool   `json:"p,omitempty"` // the node lags, has a full disk or is shutting down, so another should lead
}

// orphan is a group whose leader this node has lost.
type orphan struct {
	lostGroup
	leader uint64 // its NodeID
	start  uint64 // hello.Start of the lost process; 0: unknown

	agreed time.Time // when a majority had first reported it; zero: not yet
	rank   int       // of this node, from 0; -1: it is not known, or no majority reports the group now
	term   uint64    // the latest term of the replica,
	since  time.Time // and since when this node has had its rank in that term
	tryAt  time.Time // no further TimeoutNow before
}

// ballot is the state of a replica that decides whether it campaigns.
type ballot struct {
	term      uint64
	refused   bool // it has seen a candidate of that term, and has voted for nobody
	unapplied bool // committed entries wait to be applied, so the library drops TimeoutNow
}

const (
	mostReported = 256 // groups in a hello, which keeps it below helloMost; further ones follow as these get leaders
	pollsPerRTT  = 25  // while an election is under way
	passRTT      = 2   // how long the first survivor may apply entries before it lets the next one campaign

	electsAtOnce = "the process of a node has ended; its groups elect new leaders at once"
)

func (n *Node) lossReport() lossReport {
	if r := n.failover.report.Load(); r != nil {
		return *r
	}
	return lossReport{}
}

// watchLeaders starts elections for the groups whose leader's process is gone, until Close.
func (n *Node) watchLeaders() {
	f := &n.failover
	f.starts = map[uint64]uint64{}
	f.orphans = map[uint64]*orphan{}
	defer n.reportLosses(nil) // the others must not wait for this node to campaign
	for {
		changed := n.transport.peers.changed()
		var poll <-chan time.Time
		if again := n.failOver(time.Now()); again > 0 {
			poll = time.After(again)
		}
		select {
		case <-changed:
		case <-poll:
		case <-n.stop:
			return
		}
	}
}

// failOver does what can be done now. It returns when to look again; 0: at the next hello or change of a contact.
func (n *Node) failOver(now time.Time) (again time.Duration) {
	if !n.running() || n.failover.off.Load() || !n.isVoter(n.cfg.NodeID) && !n.placed() {
		return 0
	}
	f, views := &n.failover, map[uint64]peerView{}
	for _, node := range n.others() {
		if n.isVoter(node) || n.placed() {
			views[node] = n.transport.peers.view(node)
		}
	}
	maps.DeleteFunc(f.orphans, func(shard uint64, o *orphan) bool {
		_, term, known, err := n.leader(shard)
		return err != nil || known && term > o.Term || o.leaderLives(views[o.leader])
	})
	for _, v := range views {
		if start, lost := f.lost(v); lost {
			n.adoptOrphans(v.node, start)
		}
	}
	var groups []lostGroup
	agreed := map[uint64]int{} // just now, by leader
	for _, shard := range slices.Sorted(maps.Keys(f.orphans))[:min(len(f.orphans), mostReported)] {
		o := f.orphans[shard]
		if o.place(&n.cfg, n.votersIn(shard), views, now) {
			agreed[o.leader]++
		}
		if !o.agreed.IsZero() {
			if b := n.ballot(shard); o.campaigns(b, n.cfg.RTT, now) {
				n.campaign(shard, o.leader, b.term)
			}
			pause := max(n.cfg.RTT/pollsPerRTT, now.Sub(o.agreed)/8)
			again = min(cmp.Or(again, pause), pause)
		}
		groups = append(groups, o.lostGroup)
	}
	n.reportLosses(groups)
	for node, count := range agreed {
		n.cfg.Logger.Warn(electsAtOnce, "node", node, "groups", count)
	}
	return again
}

func (n *Node) reportLosses(groups []lostGroup) {
	if !slices.Equal(groups, n.lossReport().Groups) {
		n.failover.report.Store(&lossReport{groups})
		n.transport.greetNow()
	}
}

// accepted returns the hello of a member that is up and exchanges Raft messages with this node, or nil.
func accepted(v peerView) *hello {
	if v.contact != contactUp || v.refusal != nil || v.earlier {
		return nil
	}
	return v.hello
}

// lost reports whether a process of a member has ended, and returns its hello.Start. A restart is reported once. A refused hello proves
// nothing, since it may come from a clone.
func (f *failover) lost(v peerView) (start uint64, lost bool) {
	start = f.starts[v.node]
	if h := accepted(v); h != nil {
		f.starts[v.node] = h.Start
		return start, start != 0 && start != h.Start
	}
	return start, v.contact == contactGone
}

// leaderLives reports whether the process that was taken for lost answers again, or one that cannot be told from it.
func (o *orphan) leaderLives(v peerView) bool {
	h := accepted(v)
	return h != nil && (o.start == 0 || o.start == h.Start) || v.contact == contactUp && v.earlier
}

// adoptOrphans notes the groups that a lost process has led.
func (n *Node) adoptOrphans(node, start uint64) {
	disk := n.spaceReport()
	unfit := n.leaving.Load() || disk.Full || disk.Degraded
	for _, l := range n.openLogs() {
		leader, term := l.ledBy()
		if leader != node || n.failover.orphans[l.shard] != nil || !n.votesIn(l.shard, n.cfg.NodeID) {
			continue
		}
		g := lostGroup{Shard: l.shard, Term: term, Passes: unfit || l.lag() > mostLag || l.replica.restoring.Load()}
		g.LastTerm, g.LastIndex = l.lastEntry()
		n.failover.orphans[l.shard] = &orphan{lostGroup: g, leader: node, start: start, rank: -1}
	}
}

// lastEntry returns the term and the index of the last stored entry; zeros: they are not known.
func (l *shardLog) lastEntry() (term, index uint64) {
	l.node.mu.Lock()
	r := l.reader
	l.node.mu.Unlock()
	if r == nil {
		return 0, 0
	}
	_, index = r.GetRange()
	term, err := r.Term(index)
	if err != nil {
		return 0, 0
	}
	return term, index
}

// in returns the report on the same group and term from a hello.
func (g lostGroup) in(h *hello) (lostGroup, bool) {
	i, ok := slices.BinarySearchFunc(h.Loss.Groups, g.Shard, func(g lostGroup, shard uint64) int { return cmp.Compare(g.Shard, shard) })
	if !ok || h.Loss.Groups[i].Term != g.Term {
		return lostGroup{}, false
	}
	return h.Loss.Groups[i], true
}

// place sets the rank of this node among those that report the group. With more than three members a majority is not yet all survivors,
// and two nodes that each miss the other's report would both campaign. So it waits one RTT for the rest. It reports whether the majority
// has just been reached.
func (o *orphan) place(cfg *Config, voters map[uint64]string, views map[uint64]peerView, now time.Time) (agreed bool) {
	reports, missing := map[uint64]lostGroup{cfg.NodeID: o.lostGroup}, false
	for node, v := range views {
		if _, votes := voters[node]; !votes {
			continue
		}
		if h := accepted(v); h != nil && node != o.leader {
			g, ok := o.in(h)
			missing = missing || !ok
			if ok {
				reports[node] = g
			}
		}
	}
	rank := -1
	if len(reports) > len(voters)/2 {
		agreed = o.agreed.IsZero()
		if agreed {
			o.agreed = now
		}
		if !missing || now.Sub(o.agreed) >= cfg.RTT {
			rank = slices.Index(ranking(voters, o.leader, o.Shard, reports), cfg.NodeID)
		}
	}
	if rank != o.rank {
		o.rank = rank
		o.since = now
		o.tryAt = now
	}
	return agreed
}

// ranking orders the nodes that have reported: those that pass come last, and longer logs first. Between equals the order rotates with
// the group, so that the survivors share the groups.
func ranking(members map[uint64]string, leader, shard uint64, reports map[uint64]lostGroup) []uint64 {
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(members)), func(node uint64) bool { return node == leader })
	first := shard % uint64(max(len(nodes), 1))
	nodes = slices.DeleteFunc(slices.Concat(nodes[first:], nodes[:first]), func(node uint64) bool { return reports[node].Shard == 0 })
	slices.SortStableFunc(nodes, func(x, y uint64) int {
		a, b := reports[x], reports[y]
		switch {
		case a.Passes == b.Passes:
			return cmp.Or(cmp.Compare(b.LastTerm, a.LastTerm), cmp.Compare(b.LastIndex, a.LastIndex))
		case a.Passes:
			return 1
		}
		return -1
	})
	return nodes
}

// campaigns reports whether the replica is to get a TimeoutNow now. No node takes over from a slow one by a timeout: after a stalled
// fsync both would campaign in the same term.
func (o *orphan) campaigns(b ballot, rtt time.Duration, now time.Time) bool {
	if b.term != o.term {
		o.term = b.term
		o.since = now
		o.tryAt = now
	}
	waited := now.Sub(o.since)
	switch {
	case o.rank < 0, now.Before(o.tryAt):
		return false
	case b.term > o.Term:
		if !b.refused || waited < time.Duration(o.rank)*rtt/2 { // several may have refused, or the candidate may win without this vote
			return false
		}
	case o.rank > 0:
		return false
	case b.unapplied && !o.Passes && waited >= passRTT*rtt:
		o.Passes = true
		return false
	}
	// A TimeoutNow that is dropped still resets the replica's election timer. The pauses grow so that the timer can run out in the end.
	o.tryAt = now.Add(waited / 2)
	return true
}

// ballot returns the state of a replica. The library's own log store does not show the vote and the commit index.
func (n *Node) ballot(shard uint64) ballot {
	var stored raftio.RaftState
	if n.store != nil {
		stored, _ = n.store.ReadRaftState(shard, n.replicaID(shard), 0) // an error means that nothing is stored
	}
	_, term, known, err := n.leader(shard) // second, since the library shows a new leader before it stores the term
	l := n.logOf(shard)
	if err != nil || l == nil {
		return ballot{}
	}
	return ballot{
		term: term, refused: !known && stored.State.Term == term && stored.State.Vote == 0,
		unapplied: stored.State.Commit > l.replica.index.Load(),
	}
}

// campaign makes the replica start an election, if it is still a follower in that term and has applied all committed entries. from is
// another member, which stands in as the sender.
func (n *Node) campaign(shard, from, term uint64) {
	if term == 0 { // the library would take the message in any term
		return
	}
	t, m := n.transport, pb.Message{Type: pb.TimeoutNow, ShardID: shard, From: from, To: n.replicaID(shard), Term: term}
	t.messages(pb.MessageBatch{
		DeploymentId: t.host.DeploymentID, BinVer: raftio.TransportBinVersion, Requests: n.withoutUnstorable([]pb.Message{m}),
	})
}
