package replicate

import (
	"encoding/json"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// hello is what a node tells another about itself: as the first frame of each connection, in the answer to that, and then several times
// a second as a ping. It is encoded as JSON, so a release ignores the fields that it does not know.
type hello struct {
	Cluster string            // Config.Cluster
	Node    uint64            // Config.NodeID
	Members map[uint64]string // Config.Members
	Address string            // where the other members reach this node now
	Start   uint64            // random, and different for each start of the node
	To      uint64            // the member that it is meant for; 0 in the answer to a process that is no member
	Seq     uint64            // grows with each hello of one start for that member
	Moved   map[uint64]string `json:",omitempty"` // where it dials members, if not as Members says
	Library map[uint64]string `json:",omitempty"` // see libraryAddresses; nil until its Raft host starts

	Expect int               `json:",omitempty"` // Config.Expect; 0: the node has fixed members
	Table  *membership.Table `json:",omitempty"` // the newest that it has heard of

	Claim    claim
	Features []string `json:",omitempty"`
	Space    spaceReport
	Loss     lossReport
	Progress progressReport
	Transfer transferReport `json:",omitzero"`
	Zone     string         `json:",omitempty"` // Config.Zone
	Leads    []ledGroup     `json:",omitempty"`
	Beats    []heartbeat    `json:",omitempty"`

	Refusal *refusal `json:",omitempty"` // in an answer: why the sender exchanges no Raft messages with the receiver
}

// refusal says why two nodes exchange no Raft messages. Both report it as a problem.
type refusal struct {
	Kind problemKind
	Text string // the cause and the remedy; it names nodes by their ids, so that it is right on both sides
	Node uint64 `json:",omitempty"` // the member that the problem concerns; 0: each side names the other

	raised bool // whoever has found the cause reports the problem too
}

const (
	helloMost   = 64 << 10 // bytes of an encoded hello
	refusalMost = 4 << 10  // bytes of the text of a refusal
	openingMark = "hello "
)

// settings returns the section of a hello that anybody who passes TLS may see.
func (t *transport) settings() hello {
	return hello{
		Cluster: t.cfg.Cluster, Node: t.cfg.NodeID, Members: t.members(), Address: t.cfg.RaftAddress, Start: t.start,
		Expect: t.cfg.Expect, Table: t.table(),
	}
}

// greeting returns the hello for a member.
func (t *transport) greeting(to uint64) hello {
	h := t.settings()
	if r := t.remotes()[to]; r != nil {
		r.greeting.Lock()
		defer r.greeting.Unlock()
		r.greeted++
		h.Seq = r.greeted
	}
	h.To = to
	h.Claim = t.claimFor(to)
	h.Library = t.library()
	h.Moved = map[uint64]string{}
	h.Table = t.table()
	if h.Table != nil { // after the claim, so that it is no older
		h.Library = nil
	}
	for id := range t.remotes() {
		if address := t.peers.view(id).address; address != h.Members[id] && address != "" {
			h.Moved[id] = address
		}
	}
	if n := t.node; n != nil {
		h.Features = n.ownFeatures()
		h.Space = n.spaceReport()
		h.Loss = n.lossReport()
		h.Progress = n.progressReport()
		h.Transfer = n.transferReport()
		h.Leads = n.ledGroups()
		h.Zone = t.cfg.Zone
		h.Beats = n.heartbeatsFor(to)
	}
	return h
}

// greetNow sends a hello to all members without waiting for the next ping. It does not block.
func (t *transport) greetNow() {
	t.prepare()
	for _, r := range t.remotes() {
		r.poke()
	}
}

// opening returns the first bytes of a connection: the hello as the source address of a batch without messages, and a farewell. An earlier
// release takes both without a warning and returns the farewell. So it is known by what it says, and not by a connection that just ends.
func (t *transport) opening(out *frames, h hello) []byte {
	batch := pb.MessageBatch{
		DeploymentId: t.host.DeploymentID, BinVer: raftio.TransportBinVersion, SourceAddress: openingMark + string(h.encode()),
	}
	return slices.Concat(out.encode(frameMessages, &batch, batch.SizeUpperLimit()), farewell)
}

func (h *hello) encode() []byte {
	b, err := json.Marshal(h)
	if err != nil {
		panic(err) // a field has a type that JSON cannot hold
	}
	return b
}

// decodeHello returns errBadFrame for what no node sends.
func decodeHello(b []byte) (*hello, error) {
	h := new(hello)
	if len(b) > helloMost || json.Unmarshal(b, h) != nil || h.Node == 0 || h.Start == 0 || checkAddress(h.Address) != nil ||
		h.Library != nil && !sameIDs(h.Library, h.Members) || h.Refusal != nil && !h.Refusal.Kind.wellFormed() ||
		h.Table != nil && !h.Table.Valid() || checkZone(h.Zone) != nil {
		return nil, errBadFrame
	}
	for _, addresses := range []map[uint64]string{h.Members, h.Moved, h.Library} {
		for _, address := range addresses {
			if checkAddress(address) != nil {
				return nil, errBadFrame
			}
		}
	}
	if h.Refusal != nil {
		h.Refusal.Text = printable(h.Refusal.Text, refusalMost)
	}
	return h, nil
}
