// Package replicastate holds the state machine of one replica behind a lock, which other packages call the replica lock.
//
// The goroutine that applies commands holds that lock for each batch. The parts of a replica, such as its consumers and its timer, guard
// their own fields with the same lock, so that they change together with the machine. A method whose name ends in Locked needs the lock,
// here and in packages consumer and replica. The lock is never held while a command is proposed, because a full log waits for the goroutine
// that applies commands.
//
//   - state.go: the State and its lock; reading the machine; closing
//   - wait.go: waiting for a change of the machine
//   - clock.go: converting between the machine's time and the broker's
//   - proxy.go: whether this node stores the state, or is only a proxy for it
package replicastate
