// Package proxy lets a node use a Raft group of which it has no replica. Such a node is a proxy of the group, and a node with a replica is
// a host.
//
// A proxy has a stream in the group like any other node. It sends its batches to a host, which proposes them, and returns their answers and
// the deliveries for the proxy's consumers. Every replica applies the same batches with the same answers. So the proxy can change hosts, or
// become a host, at any time: it sends again what is in flight, and each batch still takes effect once.
//
// A proxy never goes back in time. It remembers how many commands its hosts had applied, and the next host, or its own replica, must first
// apply as many.
//
// The same connections carry the commands for local queues, which are in the memory of one node and in no Raft group; see package direct.
//
// # Goroutines
//
// A Client has none: the log of its group steps it. Each connection has a reader and a writer, which belong to the transport. A host starts
// a goroutine for each query, and one for a session while that session has something to send. The sender for local
// queues has one while it holds commands, and one while it ends queues.
//
// # Lock order
//
// The lock of the replica comes first. It is followed by Client.deliverMu or Server.mu, and then by the lock of the log. The lock of the
// Pool is taken before those of the transport. All other locks are leaves.
//
// # Files
//
//   - protocol.go: the messages between a proxy and a host
//   - pool.go: the pool of connections to hosts, one for each node
//   - outbox.go: collecting messages for one connection
//   - client.go: choosing a host for a group, and taking its answers
//   - query.go: queries to the machine of a host
//   - server.go: what a host keeps for the proxies of one group
//   - serverconn.go: the host's end of a connection
//   - serversession.go: sending answers and deliveries to one proxy
//   - localsender.go, localstream.go: holding commands for the local queues of another node; numbering and sending them
//   - localowner.go: applying such commands
package proxy
