package replicate

import (
	"encoding/json"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

const (
	refusalMost = 4 << 10  // bytes of the text of a refusal
	openingMark = "hello " // precedes the first hello of a connection
)

// settings returns the section of a hello that anybody who passes TLS may see.
func (t *transport) settings() hello {
	return hello{
		Cluster: t.env.ClusterName, Node: t.env.NodeID, Members: t.env.Cluster.members(), Address: t.env.Address, Start: t.start,
		Expect: t.env.Expect, Table: t.env.Cluster.table(),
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
	h.Claim = t.env.Gate.claim()
	h.Library = t.env.Cluster.chosenAddresses()
	h.Moved = map[uint64]string{}
	h.Table = t.env.Cluster.table()
	if h.Table != nil { // after the claim, so that it is no older
		h.Library = nil
	}
	for id := range t.remotes() {
		if address := t.env.Peers.view(id).address; address != h.Members[id] && address != "" {
			h.Moved[id] = address
		}
	}
	if t.env.Handler != nil {
		h.Zone = t.env.Zone
		t.env.Handler.describe(&h, to)
	}
	return h
}

// greetNow sends a hello to all members without waiting for the next ping. It does not block.
func (t *transport) greetNow() {
	for _, r := range t.remotes() {
		r.poke()
	}
}

// opening returns the first bytes of a connection: the hello as the source address of a batch without messages, and a farewell. An earlier
// release takes both without a warning and returns the farewell. So it is known by what it says, and not by a connection that just ends.
func (t *transport) opening(out *frames, h hello) []byte {
	batch := pb.MessageBatch{
		DeploymentId: t.env.DeploymentID, BinVer: raftio.TransportBinVersion, SourceAddress: openingMark + string(h.encode()),
	}
	return slices.Concat(out.encode(frameMessages, &batch, batch.SizeUpperLimit()), farewell)
}

// decodeHello returns errBadFrame for what no node sends.
func decodeHello(b []byte) (*hello, error) {
	h := new(hello)
	if len(b) > helloMost || json.Unmarshal(b, h) != nil || h.Node == 0 || h.Start == 0 || checkAddress(h.Address) != nil ||
		h.Library != nil && !sameIDs(h.Library, h.Members) || h.Refusal != nil && !h.Refusal.Kind.wellFormed() ||
		h.Table != nil && !h.Table.Valid() || !validZone(h.Zone) {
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
