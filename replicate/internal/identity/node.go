package identity

import (
	"maps"
	"slices"
)

// Contact is the result of the latest attempt to reach a member.
type Contact int

// The contacts.
const (
	Trying Contact = iota // no attempt has ended yet
	Up                    // it answers with claims
	Down
)

// Decision is the result of checking a claim.
type Decision int

// The decisions.
const (
	Accepted     Decision = iota // nothing speaks against the sender; Carries says when Raft messages flow
	Undecided                    // it is not known yet whether another process with that node id is alive
	Duplicate                    // another process with that node id is alive
	OtherCluster                 // the sender's data is from another cluster
	Rejoining                    // the sender knows that it has lost data
	Outdated                     // the sender's data is an old copy, or was replaced
	Conflicting                  // the sender is Diverged
)

// Facts are what the caller knows about its own process.
type Facts struct {
	Probed  bool // Trying has lasted so long that it counts as Down
	Waited  bool // the node has been Forming, in the same Phase, for as long as absent members are awaited
	Serving bool // it knows a leader
	Admits  bool // it can change the members of the Raft groups
	Frozen  bool // the last attempt to store the record failed

	JoinsOnly bool // it must not take part in forming a cluster
}

// Node is the state of one process. Its methods must not be called concurrently.
type Node struct {
	Facts Facts

	others            []uint64
	members, voterIDs []uint64 // see SetMembers; nil if the members are fixed, and so all vote
	narrow            bool     // see Narrow

	random func() uint64     // fixed
	start  uint64            // fixed; see Claim.Start
	began  map[uint64]uint64 // Marks.Told at the start

	served uint64 // Marks.Served at the start

	stored Record
	memory map[uint64]Peer // stored.Peers, and what was heard since
	views  map[uint64]*view
	seq    uint64

	established      bool // a member has accepted this process, so a later duplicate cannot stop it
	recovered        bool
	pendingExclusion *Record // Phase, Cause and Witness that are still to be stored
}

// view is what was heard of another member since the start.
type view struct {
	contact   Contact
	answering uint64 // the Start of the process that last answered
	claim     *Claim // the last claim that did not come from a duplicate
	trusted   uint64 // the Start of the last process that was accepted

	duplicate          uint64 // the Start of a second process with this node id
	duplicateTicks     int    // ticks since the duplicate was last heard
	duplicateConfirmed bool   // the member has answered since the duplicate appeared, so both are alive
}

// maxDuplicateTicks is the number of ticks for which a duplicate is remembered.
const maxDuplicateTicks = 8

// New returns the state of a process that starts with a stored record. random returns numbers above 2 that never repeat.
func New(stored Record, members []uint64, random func() uint64) *Node {
	n := &Node{random: random, start: random(), began: stored.Marks.Told, stored: stored, memory: stored.Peers, views: map[uint64]*view{}}
	n.served = stored.Marks.Served
	for _, id := range slices.Sorted(slices.Values(members)) {
		if id != stored.Node {
			n.others = append(n.others, id)
			n.views[id] = &view{}
		}
	}
	return n
}

// Record returns the stored record.
func (n *Node) Record() Record { return n.stored }

// Claim returns what to tell the others now.
func (n *Node) Claim() Claim {
	n.seq++
	c := Claim{Record: n.stored, Start: n.start, Seq: n.seq, Began: n.began, Reaches: map[uint64]uint64{}, Voting: n.Votes()}
	c.Serving = c.Voting && n.Facts.Serving
	c.Admits = n.Facts.Admits
	c.Frozen = n.Facts.Frozen
	c.Peers = maps.Clone(n.memory)
	for id, v := range n.views {
		switch v.contact {
		case Trying:
			c.Reaches[id] = trying
		case Up:
			c.Reaches[id] = v.answering
		case Down:
		}
		if v.duplicateConfirmed {
			c.Duplicates = with(c.Duplicates, id, v.duplicate)
		}
	}
	return c
}

// Unreachable notes that an attempt to reach a member has failed.
func (n *Node) Unreachable(node uint64) {
	if v := n.views[node]; v != nil {
		v.duplicateConfirmed = false
		v.contact = Down
	}
}

// Hear notes a claim. answered says that it came from the address at which this node dials the member.
func (n *Node) Hear(c *Claim, answered bool) Decision {
	v := n.views[c.Node]
	switch {
	case v == nil:
		return Duplicate
	case answered:
		v.duplicateConfirmed = v.duplicate != 0 && v.duplicate != c.Start && v.answering == c.Start && v.contact == Up
		v.contact = Up
		v.answering = c.Start
		if !v.duplicateConfirmed {
			v.duplicate = 0
		}
	case v.contact == Trying && !n.Facts.Probed:
		return Undecided
	case v.contact == Up && v.answering != c.Start && (n.trusts(v.claim) || !n.trusts(c)):
		if v.duplicate != c.Start {
			v.duplicate = c.Start
			v.duplicateConfirmed = false
		}
		v.duplicateTicks = 0
		if v.duplicateConfirmed {
			return Duplicate
		}
		return Undecided
	}
	if v.claim == nil || v.claim.Start != c.Start || v.claim.Seq < c.Seq {
		v.claim = n.currentClaim(c)
		n.learn(v.claim)
	}
	return n.judge(v.claim)
}

// judge compares a claim with what this node remembers.
func (n *Node) judge(c *Claim) Decision {
	p := n.memory[c.Node]
	switch {
	case c.Phase == Diverged:
		return Conflicting
	case n.stored.affiliated() && c.affiliated() && !n.stored.sameCluster(&c.Record):
		return OtherCluster
	case c.Phase == Lost:
		return Rejoining
	case !n.stored.affiliated(), p.Dir == 0, c.Generation > p.Generation:
		return Accepted
	case c.Blank() && (c.Dir != p.Dir || c.Marks.behind(p.Marks)):
		return Rejoining
	case n.stored.Recovering && c.Recovering && keepsReplicaIDs(p, &c.Record):
		return Accepted
	case c.Dir != p.Dir, p.Retired:
		return Outdated
	case c.Start == n.views[c.Node].trusted && c.Marks.forkOf(p.Marks):
		return Accepted // the fork became known too late: this node has already continued with the copy
	case c.Start != p.Start && c.Marks.behind(p.Marks):
		return Outdated
	}
	return Accepted
}

// keepsReplicaIDs reports whether a directory still has the replica ids that the Raft groups know for its node.
func keepsReplicaIDs(p Peer, r *Record) bool { return p.Generation == r.Generation && !p.Retired }

// trusts reports whether a claim comes from a member whose data may vote.
func (n *Node) trusts(c *Claim) bool { return c != nil && c.Phase == Member && n.judge(c) == Accepted }

// learn adds a claim to the memory.
func (n *Node) learn(c *Claim) {
	if n.stored.Phase != Member || n.pendingExclusion != nil || !n.stored.sameCluster(&c.Record) || c.Phase != Member {
		return
	}
	if !n.Facts.Serving && n.forked(c) { // even if restored copies were accepted: that covers short logs, not conflicting ones
		n.pendingExclusion = &Record{Phase: Diverged, Witness: c.Node}
		return
	}
	if !n.trusts(c) {
		return
	}
	p := n.memory[c.Node]
	n.views[c.Node].trusted = c.Start
	heard := Peer{Dir: c.Dir, Generation: c.Generation, FirstSeenDir: p.FirstSeenDir, Start: c.Start, Marks: c.Marks}
	if p.Dir == c.Dir && p.Start == c.Start && !p.Marks.Partial {
		heard.Marks = heard.Marks.merged(p.Marks)
	}
	heard.Marks = n.narrowed(heard.Marks)
	n.memory = with(n.memory, c.Node, heard)
	if !n.stored.Recovering && !c.Recovering && c.Voting {
		n.memory = n.withRelayed(n.memory, c)
	}
}

// forked reports whether a claim shows that a restored copy has served without this node.
func (n *Node) forked(c *Claim) bool {
	for id, mine := range n.memory {
		theirs := c.Peers[id]
		if id == c.Node {
			theirs = Peer{Dir: c.Dir, Start: c.Start, Marks: c.Marks}
		}
		if v := n.views[id]; v != nil && theirs.Start != v.trusted && theirs.Dir == mine.Dir && theirs.Marks.forkOf(mine.Marks) {
			return true
		}
	}
	return false
}

// withRelayed returns the memory before, updated with what the sender of a claim remembers of third members. In this way a member that was
// away becomes a witness too.
func (n *Node) withRelayed(before map[uint64]Peer, c *Claim) map[uint64]Peer {
	memory := make(map[uint64]Peer, len(n.others))
	maps.Copy(memory, before)
	for _, id := range n.others {
		mine, theirs := memory[id], c.Peers[id]
		switch {
		case theirs.Dir == 0:
			continue
		case mine.Dir == 0, theirs.Generation > mine.Generation:
			theirs.FirstSeenDir = mine.FirstSeenDir
			mine = theirs
		case mine.Dir != theirs.Dir, mine.Marks.forkOf(theirs.Marks):
			continue
		case mine.Marks.behind(theirs.Marks) && !(theirs.Marks.Partial && n.hears(id, theirs.Start)):
			mine.Marks = mine.Marks.merged(theirs.Marks)
			mine.Start = theirs.Start
			mine.Retired = mine.Retired || theirs.Retired
		case theirs.Retired:
			mine.Retired = true
		default:
			continue
		}
		mine.Marks = n.narrowed(mine.Marks)
		memory[id] = mine
	}
	return memory
}

// hears reports whether this node receives the claims of a process directly. If so, it must not take over another member's partial memory
// of that process, which would drop the counter that Raft messages wait for.
func (n *Node) hears(node, start uint64) bool {
	c := n.present(node)
	return c != nil && c.Start == start
}

// showsOutdated returns the cause if a claim shows that a directory must not vote, and otherwise 0.
func showsOutdated(c *Claim, r *Record) Cause {
	p := c.Peers[r.Node]
	switch {
	case c.Phase == Diverged, !c.sameCluster(r), p.Dir == 0, p.Generation < r.Generation:
		return 0
	case c.Recovering && r.Recovering && keepsReplicaIDs(p, r):
		return 0
	case p.Dir != r.Dir, p.Retired:
		return Superseded
	case r.Marks.behind(p.Marks) && (c.Serving || r.Recovering || !r.Marks.forkOf(p.Marks)):
		return Restored
	}
	return 0
}

// findWitness returns a member whose claim shows this node's directory to be outdated, and the cause. Both are 0 if there is none.
func (n *Node) findWitness() (uint64, Cause) {
	for _, id := range n.others {
		c := n.views[id].claim
		if n.stored.Recovering { // the operator restarts the nodes one after the other
			c = n.present(id)
		}
		if c != nil && !n.senderIsOutdated(c) {
			if cause := showsOutdated(c, &n.stored); cause != 0 {
				return id, cause
			}
		}
	}
	return 0, 0
}

// senderIsOutdated reports whether this node remembers a later state of the sender of a claim. It is then the sender's memory that is out
// of date, so the sender is no witness.
func (n *Node) senderIsOutdated(c *Claim) bool {
	p := n.memory[c.Node]
	return p.Dir != 0 && c.Generation <= p.Generation && (c.Dir != p.Dir || c.Start != p.Start && c.Marks.behind(p.Marks))
}

// present returns the claim of a member that answers now, or nil.
func (n *Node) present(node uint64) *Claim {
	if v := n.views[node]; v != nil && v.contact == Up && v.claim != nil && v.claim.Start == v.answering {
		return v.claim
	}
	return nil
}

// Probed reports whether the first attempt to reach each member has ended.
func (n *Node) Probed() bool {
	return n.Facts.Probed || !slices.ContainsFunc(n.others, func(id uint64) bool { return n.views[id].contact == Trying })
}

// reachesAnother reports whether the sender of a claim reaches another process with this node's id.
func (n *Node) reachesAnother(c *Claim) bool {
	start := c.Reaches[n.stored.Node]
	return start > trying && start != n.start
}

// displaced returns a member that reaches another process with this node's id, or 0 if there is none.
func (n *Node) displaced() uint64 {
	for _, id := range n.others {
		if c := n.present(id); c != nil && n.reachesAnother(c) && (!n.stored.affiliated() || n.stored.sameCluster(&c.Record)) {
			return id
		}
	}
	return 0
}

// Votes reports whether the node takes part in Raft.
func (n *Node) Votes() bool {
	witness, _ := n.findWitness()
	return n.stored.Phase == Member && n.pendingExclusion == nil && witness == 0 && !n.removed() &&
		(n.established || n.Probed() && n.displaced() == 0)
}

// Carries reports whether Raft messages may flow to and from a member.
func (n *Node) Carries(node uint64) bool { return n.Votes() && n.CarriesIfVoting(node) }

// CarriesIfVoting is Carries for a caller that asks about all members, and has called Votes once for them.
func (n *Node) CarriesIfVoting(node uint64) bool {
	v := n.views[node]
	if v == nil || v.claim == nil {
		return false
	}
	c, p, self := v.claim, n.stored.Peers[node], n.stored.Node
	return c.Voting && n.trusts(c) && !n.reachesAnother(c) && p.Dir == c.Dir &&
		(p.Marks.Told[self] > c.Began[self] || c.Frozen || n.Facts.Frozen)
}

// Forget notes that a leader has found entries missing which this directory had acknowledged.
func (n *Node) Forget(leader uint64) {
	if n.stored.Phase == Member && n.pendingExclusion == nil {
		n.pendingExclusion = &Record{Phase: Lost, Cause: Restored, Witness: leader}
	}
}

// Diverge notes that a leader has committed other entries than this directory has.
func (n *Node) Diverge(leader uint64) {
	if n.stored.Phase == Member {
		n.pendingExclusion = &Record{Phase: Diverged, Witness: leader}
	}
}

// Occupied reports whether a member must not be replaced, since a process with its data may be alive.
func (n *Node) Occupied(node uint64) bool {
	c, v := n.present(node), n.views[node]
	return v == nil || v.contact == Trying || c != nil && (c.Phase == Member || c.Phase == Diverged)
}

// Retire notes that the replacement of a member's directory begins. If that directory comes back it has to rejoin, since some Raft groups
// may have removed it.
func (n *Node) Retire(node uint64) {
	if p := n.memory[node]; p.Dir != 0 {
		p.Retired = true
		n.memory = with(n.memory, node, p)
	}
}

// Electorate returns the members whose votes a recovering node needs: all that may have data. Of several restored copies only the most
// complete log then wins. It is nil if the node is not recovering.
func (n *Node) Electorate() []uint64 {
	if !n.stored.Recovering {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(n.others), func(id uint64) bool {
		c := n.present(id)
		return c != nil && c.Phase != Member && c.Cause != Restored
	})
}

// Recovered notes that the node has caught up in all Raft groups.
func (n *Node) Recovered() { n.recovered = true }
