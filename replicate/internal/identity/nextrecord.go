package identity

import "slices"

// First returns the record for a directory that has none. used says that the directory has data all the same, and alone that the node is
// the only member.
func First(node uint64, used, alone bool, random func() uint64) Record {
	r := Record{Node: node, Dir: random()}
	switch {
	case used:
		r.Phase = Member
		r.Upgraded = true
	case alone:
		r.Cluster = random()
		r.Phase = Member
	}
	return r
}

// AcceptRestored returns the record after an operator has accepted restored copies. A directory that is Lost because it was restored
// becomes a member again. If it is Lost for another cause it stays so, but is no longer a witness against restored copies. A Diverged
// directory stays so until all other directories are empty.
func (r Record) AcceptRestored() Record {
	switch {
	case r.Phase == Lost && r.Cause == Restored:
		r.Phase = Member
		r.Cause = 0
		r.Witness = 0
	case r.Blank():
		r = Record{Node: r.Node, Dir: r.Dir}
	}
	r.Recovering = true
	r.Vouches = false
	return r
}

// Next returns the record to store, if one is due. The caller stores it durably and calls Stored, or sets Facts.Frozen; in between it may
// call other methods, but not Next. tick is true at regular intervals. now is the wall clock, and serves only to recognise forks.
func (n *Node) Next(tick bool, now uint64) (next Record, due bool) {
	for _, v := range n.views {
		if tick && v.duplicate != 0 {
			v.duplicateTicks++
			if v.duplicateTicks > maxDuplicateTicks {
				v.duplicate = 0
				v.duplicateConfirmed = false
			}
		}
	}
	switch r := n.stored; {
	case r.Phase == Member:
		return n.nextAsMember(tick, now)
	case r.Blank() && n.Probed() && n.displaced() == 0:
		return n.nextAsBlank()
	case r.Phase == Diverged && r.Recovering && n.soleCopy():
		r.Phase = Member
		r.Witness = 0
		return r, true
	default:
		return r, false
	}
}

// soleCopy reports whether the operator has emptied all other directories and accepted restored copies in each, so that no log is left to
// conflict with this one.
func (n *Node) soleCopy() bool {
	return n.displaced() == 0 && !slices.ContainsFunc(n.others, func(id uint64) bool {
		c := n.present(id)
		return c == nil || !c.Blank() || !c.Recovering
	})
}

// Stored notes that a record is durable.
func (n *Node) Stored(r Record) {
	before, r := n.stored, n.current(r)
	n.stored = r
	n.Facts.Frozen = false
	if before.Phase == r.Phase && before.Dir == r.Dir {
		for id, p := range r.Peers {
			if heard := n.memory[id]; heard.FirstSeenDir != p.FirstSeenDir { // it may be announced only now that it is durable
				heard.FirstSeenDir = p.FirstSeenDir
				n.memory = with(n.memory, id, heard)
			}
		}
		return
	}
	n.memory = r.Peers
	n.began = r.Marks.Told
	n.served = r.Marks.Served
	n.pendingExclusion = nil
	n.Facts.Waited = false
	for _, id := range n.others {
		if c := n.views[id].claim; c != nil {
			n.learn(c)
		}
	}
}

// nextAsMember implements Next for a directory that may vote.
func (n *Node) nextAsMember(tick bool, now uint64) (Record, bool) {
	r := n.stored
	r.Peers = n.memory
	if out := n.exclusion(); out != nil {
		r.Phase = out.Phase
		r.Cause = out.Cause
		r.Witness = out.Witness
		r.Recovering = false
		if r.Cause == Unused {
			r.Cluster = 0
			r.Peers = nil
		}
		return r, true
	}
	due := r.Recovering && n.recovered
	r.Recovering = r.Recovering && !n.recovered
	if r.Cluster == 0 {
		r.Cluster = n.clusterID()
		due = due || r.Cluster != 0
	}
	serves := n.Facts.Serving && (tick || r.Marks.Served == n.served)
	carried, own := 0, 0
	if n.isVoter(r.Node) {
		own = 1
	}
	for _, id := range n.others {
		c, p, stored := n.views[id].claim, r.Peers[id], n.stored.Peers[id]
		due = due || p.Dir != stored.Dir || p.Retired != stored.Retired || tick && stored.Marks.behind(p.Marks)
		if c == nil {
			continue
		}
		if c.Phase != Member && p.Dir == 0 && p.FirstSeenDir == 0 {
			p.FirstSeenDir = c.Dir
			r.Peers = with(r.Peers, id, p)
			due = true
		}
		if began := c.Began[r.Node]; p.Start == c.Start && p.Marks.Told[r.Node] > began && stored.Marks.Told[r.Node] <= began {
			due = true // Raft messages flow only once the member's new counter is stored
		}
		if told := r.Marks.Told[id]; (tick || told == n.began[id]) && n.echoed(id) {
			r.Marks.Told = with(r.Marks.Told, id, told+1)
			due = true
			n.established = true
		}
		if n.isVoter(id) && n.Carries(id) {
			carried++
		}
	}
	if serves && carried+own >= n.majority() && carried > 0 {
		r.Marks.Served = max(r.Marks.Served+1, now)
		due = true
	}
	return r, due
}

// echoed reports whether a member remembers the current value of its counter.
func (n *Node) echoed(node uint64) bool {
	c := n.views[node].claim
	p := c.Peers[n.stored.Node]
	return n.Votes() && n.trusts(c) && !n.reachesAnother(c) && p.Dir == n.stored.Dir && p.Start == n.start &&
		p.Marks.Told[node] == n.stored.Marks.Told[node]
}

// exclusion returns the Phase, Cause and Witness to store if this member must stop voting for good, and otherwise nil.
func (n *Node) exclusion() *Record {
	if n.pendingExclusion != nil {
		return n.pendingExclusion
	}
	if witness, cause := n.findWitness(); witness != 0 {
		if !n.stored.Recovering || cause == Superseded || len(n.voters(&n.stored)) >= n.majority() {
			return &Record{Phase: Lost, Cause: cause, Witness: witness}
		}
	}
	// The other founders may have abandoned the proposal that this node took as accepted. A node without counters has never exchanged a
	// Raft message, so it loses nothing by joining their cluster.
	if n.members == nil && !n.stored.Upgraded && len(n.stored.Marks.Told) == 0 && !n.Facts.Frozen && n.stored.Generation == 0 {
		if c, voters := n.majorityCluster(); voters != nil && !n.stored.sameCluster(c) {
			return &Record{Phase: Lost, Cause: Unused, Witness: voters[0]}
		}
	}
	return nil
}

// clusterID returns the id of an upgraded cluster, or 0. The lowest member chooses it when all others have sent claims without one.
func (n *Node) clusterID() uint64 {
	all := n.Votes()
	for _, id := range n.others {
		c := n.present(id)
		if n.trusts(c) && c.Cluster != 0 && n.Votes() {
			return c.Cluster
		}
		all = all && id > n.stored.Node && n.trusts(c) && c.Peers[n.stored.Node].Start == n.start
	}
	if all {
		return n.random()
	}
	return 0
}

// nextAsBlank implements Next for a directory without data.
func (n *Node) nextAsBlank() (Record, bool) {
	r := n.stored
	if n.knowsCluster() {
		if joined, ok := n.lateFounderRecord(); ok {
			return joined, true
		}
		return Record{Node: r.Node, Dir: r.Dir, Recovering: r.Recovering}, r.Phase == Founding
	}
	if r.Recovering {
		return r, false
	}
	if r.Phase == Founding {
		promises := 1
		for _, v := range n.views {
			if v.claim != nil && v.claim.Proposal == r.Proposal {
				promises++
			}
		}
		if promises < n.majority() {
			return Record{Node: r.Node, Dir: r.Dir}, n.Facts.Waited
		}
		r.Phase = Member
		r.Vouches = !r.Upgraded
		if !r.Upgraded {
			r.Cluster = r.Proposal
		}
		r.Proposal = 0
		return r, true
	}
	if n.Facts.JoinsOnly {
		return r, false
	}
	return n.promise()
}

// promise returns the record with which an empty directory follows a proposal, or makes one.
func (n *Node) promise() (Record, bool) {
	r, lowest := n.stored, true
	r.Phase = Founding
	for _, id := range n.others {
		switch c := n.present(id); {
		case c != nil && c.Phase == Founding && c.Peers[r.Node].Dir == r.Dir:
			r.Peers = n.withRelayed(map[uint64]Peer{id: {Dir: c.Dir}}, c)
			r.Proposal = c.Proposal
			r.Upgraded = c.Upgraded
			return r, true
		case c != nil:
			r.Peers = with(r.Peers, id, Peer{Dir: c.Dir})
			lowest = lowest && id > r.Node && c.Phase == Empty
		}
	}
	founders := n.founders()
	if !lowest || founders < n.majority() || founders <= len(n.others) && !n.Facts.Waited {
		return n.stored, false
	}
	r.Proposal = n.random()
	return r, true
}

// founders counts the members that answer and have no data, including this one.
func (n *Node) founders() int {
	count := 1
	for _, id := range n.others {
		if c := n.present(id); c != nil && c.Blank() && !c.Recovering {
			count++
		}
	}
	return count
}

// knowsCluster reports whether some member has the data of a cluster.
func (n *Node) knowsCluster() bool {
	for _, v := range n.views {
		if v.claim != nil && !v.claim.Blank() {
			return true
		}
	}
	return false
}

// lateFounderRecord returns the record with which an empty directory enters an existing cluster under its plain node id, and false if that
// is not safe. See rule 5.
func (n *Node) lateFounderRecord() (Record, bool) {
	self := n.stored
	for _, id := range n.others {
		c := n.present(id)
		if c == nil || c.Phase != Member {
			continue
		}
		r := Record{Node: self.Node, Dir: self.Dir, Phase: Member, Cluster: c.Cluster, Upgraded: c.Upgraded}
		r.Peers = n.inherited(&r)
		if self.Recovering && c.Recovering && keepsReplicaIDs(c.Peers[r.Node], &r) && len(n.others)-n.blanks() < n.majority() {
			r.Recovering = true // the others are no majority, so they cannot admit it
			return r, true
		}
		if p := c.Peers[r.Node]; !n.shownOutdated(&r) && (p.Dir == r.Dir || n.vouchedFor(&r)) {
			r.Vouches = c.Vouches
			return r, true
		}
	}
	return self, false
}

// blanks counts the other members that answer and have no data.
func (n *Node) blanks() (count int) {
	for _, id := range n.others {
		if c := n.present(id); c != nil && c.Blank() {
			count++
		}
	}
	return count
}

// shownOutdated reports whether any claim that was heard shows a directory to be outdated.
func (n *Node) shownOutdated(r *Record) bool {
	return slices.ContainsFunc(n.others, func(id uint64) bool {
		c := n.views[id].claim
		return c != nil && id != r.Node && showsOutdated(c, r) != 0
	})
}

// vouchedFor reports whether a quorum has stored this directory as the first that it has seen of the node. A quorum is more than half of
// the other members, or exactly half if that includes the lowest of them.
func (n *Node) vouchedFor(r *Record) bool {
	weight := 0
	for i, id := range n.others {
		if c := n.present(id); c != nil && c.Voting && c.Vouches && c.sameCluster(r) && c.Peers[r.Node].FirstSeenDir == r.Dir {
			weight += 2
			if i == 0 {
				weight++
			}
		}
	}
	return weight > len(n.others)
}

// inherited returns what the members of a cluster remember of each other.
func (n *Node) inherited(cluster *Record) (memory map[uint64]Peer) {
	for _, id := range n.others {
		if c := n.present(id); c != nil && c.Phase == Member && c.sameCluster(cluster) {
			memory = n.withRelayed(memory, c)
			if memory[id].Dir == 0 {
				memory = with(memory, id, Peer{Dir: c.Dir, Generation: c.Generation})
			}
		}
	}
	return memory
}
