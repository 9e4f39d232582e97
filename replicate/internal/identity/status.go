package identity

// State is what a node is doing, or waiting for.
type State int

// The states.
const (
	Voting         State = iota
	Probing              // it has not heard the others yet, or is about to store a change
	Gathering            // it is empty, and too few members answer to form a cluster
	Forming              // a majority is empty, and waits for the other members or for promises
	Stranded             // it has to rejoin, and the other voters are no majority
	Rejoinable           // it has to rejoin, and can
	Displaced            // another process has its node id
	Excluded             // it is Diverged
	RestoreRefused       // it is a restored copy, and a member has not been told to accept such copies
)

// Status describes a node.
type Status struct {
	State        State
	Witness      uint64   // the member whose claim has caused the state, or 0
	HasDuplicate bool     // a member has heard a second process with this node id
	Voters       []uint64 // the other members that vote; if it is Rejoinable, those that can admit it
	Reached      bool     // if it is Rejoinable: all of them reach this process at the member's address

	// Unrecoverable says that accepting restored copies cannot help. An empty directory can take only the replica id that its node had at
	// first, and too many nodes have rejoined since. If the node is Stranded, this refers to the directories that have lost their data. If
	// it is Excluded, it refers to all other directories, assuming that they are emptied.
	Unrecoverable bool
}

// Status returns what the node is doing.
func (n *Node) Status() (s Status) {
	r := &n.stored
	for _, id := range n.others {
		if c := n.present(id); c != nil && c.Duplicates[r.Node] != 0 {
			s.HasDuplicate = true
		}
	}
	witness, _ := n.findWitness()
	switch displaced := n.displaced(); {
	case n.Votes():
		s.State = Voting
	case r.Phase == Diverged:
		s.State = Excluded
		s.Witness = r.Witness
		s.Unrecoverable = n.noMajorityWithout(func(id uint64) bool { return id != r.Node && !keepsReplicaIDs(r.Peers[id], &Record{}) })
	case displaced != 0 && s.HasDuplicate:
		s.State = Displaced
		s.Witness = displaced
	case r.Phase == Member && r.Recovering && witness != 0:
		s.State = RestoreRefused
		s.Witness = witness
	case r.Phase == Member, displaced != 0, !n.Probed():
		s.State = Probing
	case r.Phase == Lost, r.Recovering, n.knowsCluster():
		n.rejoinStatus(&s)
	case r.Phase == Founding, n.founders() >= n.majority():
		s.State = Forming
	default:
		s.State = Gathering
	}
	return s
}

// rejoinStatus fills in the status of a node that has to rejoin.
func (n *Node) rejoinStatus(s *Status) {
	s.State = Stranded
	s.Witness = n.stored.Witness
	s.Reached = true
	_, voters := n.target()
	if len(voters) < n.majority() {
		s.Unrecoverable = n.noMajorityWithout(n.irreplaceable)
		s.Voters = voters
		return
	}
	if _, enters := n.lateFounderRecord(); enters && n.stored.Blank() {
		s.State = Probing
		return
	}
	var admit []uint64
	for _, id := range voters {
		c := n.present(id)
		p, reaches := c.Peers[n.stored.Node], c.Reaches[n.stored.Node]
		// The member must first store this directory as FirstSeenDir. That keeps a later empty directory from passing for a founder that
		// starts late.
		if reaches == trying || p.Dir == 0 && p.FirstSeenDir == 0 {
			s.State = Probing
			return
		}
		s.Reached = s.Reached && reaches == n.start
		if c.Admits {
			admit = append(admit, id)
		}
	}
	s.Voters = voters
	if len(admit) > 0 {
		s.State = Rejoinable
		s.Voters = admit
	}
}

// noMajorityWithout reports whether too few members are left if those for which out is true cannot vote.
func (n *Node) noMajorityWithout(out func(node uint64) bool) bool {
	left := 0
	for _, id := range append([]uint64{n.stored.Node}, n.others...) {
		if !out(id) && n.isVoter(id) {
			left++
		}
	}
	return left < n.majority()
}

// irreplaceable reports whether a member is known to have no usable data, and no member with data would let an empty directory stand in.
func (n *Node) irreplaceable(node uint64) bool {
	records := []*Record{&n.stored}
	for _, id := range n.others {
		if c := n.present(id); c != nil {
			records = append(records, &c.Record)
		}
	}
	lost, refused := false, false
	for _, r := range records {
		switch usable := !r.Blank() && (r.Phase != Lost || r.Cause == Restored); {
		case r.Node == node:
			lost = !usable
		case usable && keepsReplicaIDs(r.Peers[node], &Record{}):
			return false
		case usable:
			refused = true
		}
	}
	return lost && refused
}

// target returns the cluster that this node would rejoin, and its voters.
func (n *Node) target() (*Record, []uint64) {
	if n.stored.affiliated() {
		return &n.stored, n.voters(&n.stored)
	}
	return n.largestCluster()
}

// largestCluster returns the cluster with the most voters among the other members.
func (n *Node) largestCluster() (cluster *Record, voters []uint64) {
	cluster = &Record{Phase: Member, Upgraded: true} // the one that has no id yet
	voters = n.voters(cluster)
	for _, id := range n.others {
		if c := n.present(id); c != nil && c.Phase == Member {
			if its := n.voters(&c.Record); len(its) > len(voters) {
				cluster = &c.Record
				voters = its
			}
		}
	}
	return cluster, voters
}

// majorityCluster is largestCluster, if its voters are a majority and it has an id.
func (n *Node) majorityCluster() (*Record, []uint64) {
	if cluster, voters := n.largestCluster(); len(voters) >= n.majority() && cluster.Cluster != 0 {
		return cluster, voters
	}
	return nil, nil
}

// voters returns the other members that vote in a cluster, and that nobody has shown to be outdated.
func (n *Node) voters(cluster *Record) (voters []uint64) {
	for _, id := range n.others {
		c := n.present(id)
		if !n.isVoter(id) {
			continue
		}
		if c != nil && c.Voting && !c.Recovering && c.sameCluster(cluster) && !n.suspected(c) {
			voters = append(voters, id)
		}
	}
	return voters
}

// suspected reports whether this node or another one remembers a later state of the sender of a claim.
func (n *Node) suspected(c *Claim) bool {
	for _, id := range n.others {
		if o := n.present(id); o != nil && id != c.Node && o.Peers[c.Node].Start != c.Start && showsOutdated(o, &c.Record) != 0 {
			return true
		}
	}
	p := n.memory[c.Node]
	return n.judge(c) == Outdated && !(p.Dir == c.Dir && c.Marks.forkOf(p.Marks))
}

// Admitted returns the record of the new directory with which the node rejoins. It is for the state Rejoinable, and is to be stored once
// the Raft groups have admitted a new replica id.
func (n *Node) Admitted() Record {
	cluster, _ := n.target()
	r := Record{Node: n.stored.Node, Dir: n.random(), Generation: n.stored.Generation, Phase: Member}
	r.Cluster = cluster.Cluster
	r.Upgraded = cluster.Upgraded
	for _, id := range n.others {
		if c := n.present(id); c != nil && c.sameCluster(&r) {
			r.Generation = max(r.Generation, c.Peers[r.Node].Generation)
			r.Cluster = max(r.Cluster, c.Cluster)
		}
	}
	r.Generation++
	r.Peers = n.inherited(&r)
	return r
}

// Excluded reports whether what was heard ends the membership of this directory, even if that is not stored yet.
func (n *Node) Excluded() bool { return n.stored.Phase != Member || n.exclusion() != nil }

// Standing returns the decision on a member that answers now, and Accepted for any other. A Diverged node accepts all: otherwise it would
// for ever report the copy that the majority has continued with as outdated.
func (n *Node) Standing(node uint64) Decision {
	if c := n.present(node); c != nil && n.stored.Phase != Diverged {
		return n.judge(c)
	}
	return Accepted
}

// Digest changes whenever the others should get a claim at once. The regular advance of the counters does not change it.
func (n *Node) Digest() (sum uint64) {
	mix := func(numbers ...uint64) {
		for _, x := range numbers {
			sum = (sum ^ x) * 0x9e3779b97f4a7c15
			sum ^= sum >> 29
		}
	}
	flags := func(all ...bool) (bits uint64) {
		for _, set := range all {
			bits <<= 1
			if set {
				bits++
			}
		}
		return bits
	}
	r := &n.stored
	mix(uint64(r.Phase), r.Dir, r.Cluster, r.Proposal, flags(n.Votes(), n.Facts.Admits, n.Facts.Frozen, r.Marks.Served > n.served))
	for _, id := range n.others {
		v, p := n.views[id], n.memory[id]
		mix(uint64(v.contact), v.answering, p.Dir, p.Start, p.FirstSeenDir, flags(v.duplicateConfirmed, r.Marks.Told[id] > n.began[id]))
		if c := v.claim; c != nil { // answering a changed claim at once clears an earlier refusal
			mix(c.Start, uint64(c.Phase), c.Reaches[r.Node], flags(c.Voting))
		}
	}
	return sum
}
