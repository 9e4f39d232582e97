package backend

import "github.com/boursemq/bourse/internal/machine"

// Backend is the place where the queues of a broker live.
type Backend interface {
	Proposer
	Source
	Querier
	Maintainer
	Follower

	// HandOver says that the broker is about to close. A node of a cluster lets others lead its Raft groups. It may be called again.
	HandOver()

	// Close finishes the accepted publishes, ends all consumers and requeues their deliveries without a failure. It is called once.
	Close() error
}

// Follower follows the declarations.
type Follower interface {
	// Topology returns what is declared as an immutable value, and the session that owns the exclusive queues of this broker.
	Topology() (*machine.Topology, machine.SessionID)
}
