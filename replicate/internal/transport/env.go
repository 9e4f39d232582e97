package transport

import (
	"context"
	"log/slog"
	"net"
	"net/netip"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Env is what a transport needs from its node.
type Env struct {
	// These are from the node's Config.
	NodeID      uint64
	Address     string // at which the other nodes reach this one
	Listen      string
	ClusterName string
	Joins       bool // the node finds its cluster by Config.Join
	Expect      int
	Zone        string
	Dir         string
	Timing      timing.Timeouts
	Logger      *slog.Logger
	TLS         TLS

	// DeploymentID is the number by which Dragonboat knows ClusterName.
	DeploymentID uint64

	Network   Network
	Cluster   *clustermap.Map       // says who the members are
	Peers     *peers.Table          // gets what the transport learns about them
	Problems  *problems.List        // gets refusals and failures of TLS
	Followers *flowcontrol.Throttle // sees all Raft messages
	Shortages *shortage.Watch       // is told why a connection could not be accepted

	Gate Gate

	// Asking is called before a hello is sent, and its result with the accepted answer. It may be nil.
	Asking func() (answered func(*peers.Hello))

	// Reconnected is called when a connection for Raft messages to a member has replaced one that was lost. It may be nil.
	Reconnected func(node uint64)

	// Standing returns Reply.Standing. It may be nil.
	Standing func() *membership.Standing

	// Handler is nil for a process that only asks to be admitted, and runs no replicas.
	Handler Handler

	// Inspect describes this node's replica of a group as JSON, for the plan of a revival. It may be nil.
	Inspect func(groupID uint64) ([]byte, error)
}

// Network lets tests replace the network. Where a function is nil, the operating system is used.
type Network struct {
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Lookup func(host string) ([]netip.Addr, error)
}

// Gate decides with which members Raft messages are exchanged. The transport asks it only about processes whose settings match.
type Gate interface {
	// Claim returns the section of a hello that says whose data this node has.
	Claim() identity.Claim

	// Judge decides about each hello, on both ends of a connection and before any Raft message. It returns nil to accept the sender.
	// answered says that the hello came from the address at which this node dials the member.
	Judge(h *peers.Hello, answered bool) *peers.Refusal

	// Carries reports whether Raft messages may flow to and from a member now. It is asked for each batch, and must not block.
	Carries(node uint64) bool
}

// Handler is the rest of the node, as far as other nodes can reach it. The transport calls it on the goroutines of its connections.
type Handler interface {
	// Describe adds the node's reports to a hello for a member.
	Describe(h *peers.Hello, to uint64)

	// Adopt is offered the member table of each hello. table may be nil.
	Adopt(table *membership.Table)

	// PeerDiskFull is called when a member first reports a full disk, after its hello is in the peer table. It must not block.
	PeerDiskFull()

	// Heartbeats turns the heartbeats in the hello of a member into Raft messages.
	Heartbeats(from uint64, all []peers.Heartbeat) []pb.Message

	// Filter drops or changes incoming Raft messages before Dragonboat gets them.
	Filter(all []pb.Message) []pb.Message

	// SendSnapshot returns what sends one snapshot over conn, and then closes conn.
	SendSnapshot(conn *SnapshotConn) raftio.ISnapshotConnection

	// ReceiveSnapshots returns the receiver for the snapshots that arrive on one connection.
	ReceiveSnapshots(from *Inbound) SnapshotReceiver

	// ServeTunnel returns this node's end of a tunnel that a member has opened. ctx ends with the connection.
	ServeTunnel(ctx context.Context, from uint64) TunnelEnd

	// ServeCall does what a call asks for. The caller gets the text of the error.
	ServeCall(ctx context.Context, c Call) error

	// Admit gives a member that has lost its data new replicas in place of its old ones. It adds the groups to applicant.
	Admit(ctx context.Context, applicant *datadir.Owner) error
}
