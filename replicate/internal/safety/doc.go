// Package safety decides whether a cluster can do without a node, and what it lacks to survive the next failure. It has no I/O, clock or
// goroutine. Package disruption shows its answers, and writes them into the member table.
//
// # Rules
//
//  1. A scheduler takes a node away whenever all are ready. So a newcomer is not ready while it is due to take a vote or replicas. It
//     judges that by its own contacts, all of which are from after its start: a member that died just before never counts as running.
//  2. A newcomer that has once had nothing to take over is established for good. So the death of one node makes no other node unready.
//  3. A node may stop if each of its groups keeps a majority without it and without the holders of reservations. That must hold for every
//     set of voters that a running promotion, demotion, removal or move can lead to.
//  4. A waiting node also leaves room for those that asked before it. The first of them waits for no other, so there is no deadlock.
//  5. A group with one replica, and one that has no majority anyway, keeps no node from stopping, since waiting would not help it. But
//     the survivor of a revival waits, and so does the only replica of a group while it is copied to a second node.
//  6. The last relay between two members whose link is broken does not stop, since their queues would stall.
//  7. A node that shuts down although a majority depends on it hands over first, if the members that remain can form that majority.
//
// # Files
//
//   - doc.go: this overview
//   - cluster.go: the input
//   - duty.go: what a newcomer has to take over before it is ready
//   - stop.go: whether a node may stop
//   - handover.go: what a node has to hand over before it stops
//   - relay.go: whether two members need a node as their relay
//   - redundancy.go: the problems of queues that have fewer replicas than they want
package safety
