// Package disruption keeps a scheduler from stopping a node that a majority needs. Package safety has the rules, and this package writes
// their results into the member table: which newcomers are established, and who waits for or holds a reservation to stop.
//
// Each node changes its own entry, by compare-and-swap in the log of the metadata group. So all decisions have one order, and none depends
// on who leads. The leader only ends the entries that their members can no longer end.
//
// A reservation is granted in two steps, because the layout is not part of the table. After the commit the node checks again, and then
// sees every move that began before. Every later move sees the reservation.
//
// A reservation has a duration and no deadline, so no wall clock matters. Its holder counts from before the proposal, and each other node
// from when it learns of the reservation. So the holder is the first to consider it expired.
//
// A stop without a reservation may cost a majority. Shutdown then hands over to nodes that keep running. If there are too few of them,
// JointStop delays the stop until the other nodes that stop have committed their acks.
//
// # Goroutines
//
// Guard.Run is one goroutine on each node with Config.Join. The other methods run on those of their callers.
//
// # Files
//
//   - doc.go: this overview
//   - guard.go: the Guard, and the entries that it ends in the background
//   - reserve.go: Reserve
//   - shutdown.go: announcing a shutdown, and handing over before it
//   - jointstop.go: waiting for the nodes that stop together with this one
//   - report.go: what the probes and the views show
//   - problems.go: the problems of a cluster that lacks redundancy
package disruption
