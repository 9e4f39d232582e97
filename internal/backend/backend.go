package backend

import "github.com/boursemq/bourse/internal/machine"

// Backend is the place where the queues of a broker live.
type Backend interface {
	Proposer
	Source
	Querier
	Jobs
	Maintainer
	Follower
	Relayer
	Flows

	// HandOver announces Close: a cluster node transfers the leadership of its Raft groups. It may be called more than once.
	HandOver()

	// Close completes the accepted publishes, ends all consumers and requeues their deliveries without a failure. It is called once.
	Close() error
}

// Follower follows the declared exchanges, queues, bindings and schedules.
type Follower interface {
	// Topology returns an immutable snapshot, and the session that owns this broker's exclusive queues. It may ask a server.
	Topology() (*machine.Topology, machine.SessionID)

	// Known returns the topology as far as it is known without asking a server. It is cheap.
	Known() *machine.Topology
}
