package transport

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

const (
	maxRefusalBytes = 4 << 10  // bytes of the text of a refusal
	openingMark     = "hello " // precedes the first hello of a connection

	// paddedHelloBytes is more than a packet holds, and less than TCP sends without waiting for an acknowledgement.
	paddedHelloBytes = 10 << 10
)

// settings returns the section of a hello that anybody who passes TLS may see.
func (t *Transport) settings() peers.Hello {
	return peers.Hello{
		Cluster: t.env.ClusterName, Node: t.env.NodeID, Members: t.env.Cluster.Members(), Address: t.env.Address, Start: t.start,
		Expect: t.env.Expect, Table: t.env.Cluster.Table(), Naming: t.env.Cluster.OwnNaming(),
	}
}

// helloFor returns the hello for a member.
func (t *Transport) helloFor(to uint64) peers.Hello {
	h := t.settings()
	if r := t.remotes()[to]; r != nil {
		r.helloMu.Lock()
		defer r.helloMu.Unlock()
		r.helloSeq++
		h.Seq = r.helloSeq
	}
	h.To = to
	h.Claim = t.env.Gate.Claim()
	h.RaftAddresses = t.env.Cluster.ChosenRaftAddresses()
	h.Moved = map[uint64]string{}
	h.Table = t.env.Cluster.Table()
	if h.Table != nil { // read after the claim, so that the table is at least as new
		h.RaftAddresses = nil
	}
	for id := range t.remotes() {
		if address := t.env.Peers.View(id).Address; address != h.Members[id] && address != "" {
			h.Moved[id] = address
		}
	}
	h.Links = t.env.Peers.Links(t.env.Cluster.PeerIDs())
	if t.env.Handler != nil {
		h.Zone = t.env.Zone
		t.env.Handler.Describe(&h, to)
	}
	return h
}

// SendHellos sends a hello to all members without waiting for the next ping. It does not block.
func (t *Transport) SendHellos() {
	for _, r := range t.remotes() {
		r.poke()
	}
}

// opening returns the first bytes of a connection: the hello as the source address of a batch without messages, and a close frame. The
// receiver insists on both. A release that knows no hello echoes the close frame, which tells it from a node that is stopping.
func (t *Transport) opening(out *frames, h peers.Hello) []byte {
	batch := pb.MessageBatch{
		DeploymentId: t.env.DeploymentID, BinVer: raftio.TransportBinVersion, SourceAddress: openingMark + string(padded(&h)),
	}
	return slices.Concat(out.encode(frameMessages, &batch, batch.SizeUpperLimit()), closeFrame)
}

// padded encodes the first hello of a connection or its answer, with trailing spaces. So no connection opens on a path that drops large
// packets, where it would carry pings but no entries.
func padded(h *peers.Hello) []byte {
	text := h.Encode()
	return append(text, bytes.Repeat([]byte{' '}, max(0, paddedHelloBytes-len(text)))...)
}

// decodeHello decodes and validates a hello. It returns ErrBadFrame for one that no node would send.
func decodeHello(b []byte) (*peers.Hello, error) {
	h := new(peers.Hello)
	if len(b) > peers.MaxHelloBytes || json.Unmarshal(b, h) != nil || h.Node == 0 || h.Start == 0 || hostport.Check(h.Address) != nil ||
		h.RaftAddresses != nil && !clustermap.SameIDs(h.RaftAddresses, h.Members) || h.Refusal != nil && !h.Refusal.Kind.Valid() ||
		h.Table != nil && !h.Table.Valid() || !peers.ValidZone(h.Zone) || !h.Naming.Valid() {
		return nil, ErrBadFrame
	}
	for _, addresses := range []map[uint64]string{h.Members, h.Moved, h.RaftAddresses} {
		for _, address := range addresses {
			if hostport.Check(address) != nil {
				return nil, ErrBadFrame
			}
		}
	}
	if h.Refusal != nil {
		h.Refusal.Text = problems.Printable(h.Refusal.Text, maxRefusalBytes)
	}
	return h, nil
}
