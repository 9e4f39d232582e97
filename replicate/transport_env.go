package replicate

import (
	"context"
	"log/slog"
	"net"
	"net/netip"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// transportEnv is what a transport needs from its node.
type transportEnv struct {
	// These are from the node's Config.
	NodeID      uint64
	Address     string // at which the other nodes reach this one
	Listen      string
	ClusterName string
	Joins       bool // the node finds its cluster by Config.Join
	Expect      int
	Zone        string
	Dir         string
	Timing      timings
	Logger      *slog.Logger
	TLS         tlsSettings

	// DeploymentID is the number by which Dragonboat knows ClusterName.
	DeploymentID uint64

	Network   sockets2
	Cluster   *clusterMap // says who the members are
	Peers     *peers      // gets what the transport learns about them
	Problems  *problems   // gets refusals and failures of TLS
	Followers *catchUps   // sees all Raft messages

	Gate gate

	// Handler is nil for a process that only asks to be admitted, and runs no replicas.
	Handler handler
}

// sockets2 replaces the network of the operating system. A nil function means the real thing.
type sockets2 struct {
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Lookup func(host string) ([]netip.Addr, error)
}

// gate decides with which members Raft messages are exchanged. The transport asks it only about processes whose settings match.
type gate interface {
	// claim returns the section of a hello that says whose data this node has.
	claim() identity.Claim

	// judge decides about each hello, on both ends of a connection and before any Raft message. It returns nil to accept the sender.
	// answered says that the hello came from the address at which this node dials the member.
	judge(h *hello, answered bool) *refusal

	// judgeEarlier decides about each connection with a member that sends no hello, as earlier releases do.
	judgeEarlier(node uint64) *refusal

	// overhear is told of the Raft messages of such a member that the transport drops.
	overhear(node uint64, all []pb.Message)

	// carries reports whether Raft messages may flow to and from a member now. It is asked for each batch, and must not block.
	carries(node uint64) bool
}

// handler is the rest of the node, as far as other nodes can reach it. The transport calls it on the goroutines of its connections.
type handler interface {
	// describe adds the node's reports to a hello for a member.
	describe(h *hello, to uint64)

	// adopt is offered the member table of each hello. table may be nil.
	adopt(table *membership.Table)

	// peerDiskFull is called when a member first reports a full disk, after its hello is in the peer table. It must not block.
	peerDiskFull()

	// heartbeats turns the heartbeats in the hello of a member into Raft messages.
	heartbeats(from uint64, all []heartbeat) []pb.Message

	// filter drops or changes incoming Raft messages before Dragonboat gets them.
	filter(all []pb.Message) []pb.Message

	// sendSnapshot returns what sends one snapshot over conn, and then closes conn.
	sendSnapshot(conn *snapshotConn) raftio.ISnapshotConnection

	// receiveSnapshots returns the receiver for the snapshots that arrive on one connection.
	receiveSnapshots(from *inbound) snapshotReceiver

	// serveTunnel returns this node's end of a tunnel that a member has opened. ctx ends with the connection.
	serveTunnel(ctx context.Context, from uint64) tunnelEnd

	// serveCall does what a call asks for. The caller gets the text of the error.
	serveCall(ctx context.Context, c call) error

	// admit puts a new replica of a member that has lost its data in the place of the old one. It completes applicant.
	admit(ctx context.Context, applicant *owner) error
}
