// Package topology holds what a broker has declared: exchanges, bindings, queues and schedules. In a cluster it also records the Raft group
// of each queue and the owners of exclusive queues.
//
// A Topology is an immutable value. A change returns a new one that shares the unchanged parts, so publishers route without a lock while
// the state machine applies the next declaration. The few methods that change their receiver say so, and are only for a value that has not
// been shared yet.
//
// The package is deterministic, like package machine, which stores a topology in its snapshots. Package route matches routing keys and
// headers; this package adds the queues behind the names.
package topology
