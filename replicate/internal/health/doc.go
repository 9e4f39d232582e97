// Package health answers whether a node is ready and whether it is safe to stop, and turns lasting states of the members into problems. Its
// answers come from the peer table, so they never wait for the network.
//
// Monitor.Run looks for problems, and starts a second goroutine that checks whether the node has caught up. Both end with the node's
// stopper. The lock of Clocks is taken before those of the peer table and the cluster map, and the only other lock is a leaf.
//
// # Files
//
//   - monitor.go: the Monitor, its goroutine, and its section of a hello
//   - caughtup.go: finding out whether this node has caught up
//   - memberstates.go: the state of each member at one moment
//   - problems.go: raising and clearing unreachable, no_majority and at_risk, and the problems that others report
//   - excuses.go: the members whose absence is no problem yet, since they have stopped in good order
//   - disk.go: the problems of this node's disk, and whether it is slower than the others
//   - clocks.go: exchanging the wall clocks of the brokers, and the problem of this node's clock
//   - definitions.go: comparing the definitions files of the members
//   - jobproblems.go: exchanging the job problems of the brokers
//   - readiness.go: the report for Stats and Health
package health
