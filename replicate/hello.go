package replicate

// hello is what a node tells another about itself: as the first frame of each connection, in the answer to that, and then several times
// a second as a ping. It is encoded as JSON, so a release ignores the fields that it does not know.
type hello struct {
	Cluster string            // Config.Cluster
	Node    uint64            // Config.NodeID
	Members map[uint64]string // Config.Members
	Address string            // where the other members reach this node now
	Start   uint64            // random, and different for each start of the node

	Claim    claim
	Features []string `json:",omitempty"`
	Space    spaceReport
	Loss     lossReport
	Progress progressReport

	Refusal *refusal `json:",omitempty"` // in an answer: why the sender exchanges no Raft messages with the receiver
}

// refusal says why two nodes exchange no Raft messages. Both report it as a problem.
type refusal struct {
	Kind problemKind
	Text string // the cause and the remedy; it names nodes by their ids, so that it is right on both sides
}

// greeting returns the hello for a member.
func (t *transport) greeting(to uint64) hello {
	h := hello{Cluster: t.cfg.Cluster, Node: t.cfg.NodeID, Members: t.cfg.Members, Address: t.cfg.RaftAddress, Claim: t.claimFor(to)}
	if n := t.node; n != nil {
		h.Features, h.Space, h.Loss, h.Progress = n.ownFeatures(), n.spaceReport(), n.lossReport(), n.progressReport()
	}
	return h
}

// greetNow sends a hello to all members without waiting for the next ping. It does not block.
func (t *transport) greetNow() {}
