// Package transport connects the nodes of a cluster. It carries Dragonboat's messages and snapshots, pings the other members with hellos,
// and offers calls and tunnels to the other parts of a node.
//
// No Raft message passes before both ends have compared their settings and certificates, and the Gate has accepted the peer. A connection
// belongs to one process of its peer, and ends when that process restarts, moves or falls silent. The transport does not decide who the
// members are: it follows a clustermap.Map, and writes what it learns into a peers.Table. Everything else that arrives goes to one Handler.
//
// Where the link to a member is broken, all connections to it go through a third member. Nothing above the transport has to know.
//
// # Goroutines
//
// There is one for each listener, each incoming connection and the keep-alives of each connection. Each other member has four, which ping
// it, search for it, choose the path to it and forward proposals to it. A few more look after credentials, problems and the file of
// addresses. Dragonboat's messages are sent on its own goroutines. Close ends all connections and waits for all goroutines.
//
// # Lock order
//
// The lock of the set of members comes first. It is followed by remote.gateMu, the locks of the Gate, remote.mu, the locks of the TLS
// state, the address book and the refusals, and last those of the peer table and the problem list.
//
// # Files
//
//   - transport.go, env.go: the Transport, and what it needs from its node
//   - frame.go: the wire format
//   - listen.go, connlimit.go, inbound.go: listening, limits for incoming connections, and serving them
//   - dial.go, sender.go: outgoing connections, and sending Raft messages over them
//   - forward.go: sending the proposals that go past Dragonboat
//   - inject.go: passing Dragonboat the messages that the node has held back or made itself
//   - members.go, remote.go: the connection state of each member, which binds connections to one of its processes
//   - handshake.go, mismatch.go: exchanging hellos, and comparing the settings in them
//   - refusals.go: reporting refusals as problems
//   - ping.go: pings, and the detection of dead and silent members
//   - keepalive.go: the detection of a connection that has died alone
//   - router.go, relay.go: choosing the path to a member, and connections through a third one
//   - addressbook.go, sightings.go: where members are dialed, and where other processes were seen
//   - tls.go, tlsproblems.go: mutual TLS, reloading credentials, and reporting what is wrong with them
//   - merge.go: joining and dropping Raft messages
//   - elide.go: not sending a batch back to the follower that has proposed it
//   - snapshot.go: the frames that carry snapshots
//   - call.go: requests on a connection of their own, also from a process that is no member
//   - rejoin.go: the request of a member that has lost its data
//   - tunnel.go: the two-way connections that proxies use
package transport
