// Package transfer sends snapshots to other nodes and receives theirs, together with the message bodies that they refer to. A receiver gets
// only the bodies that it lacks; protocol.go describes this incremental catch-up. A node with a Pebble store gets all bodies, as a
// further file.
//
// The package has no goroutines: sending runs on Dragonboat's, and receiving on that of the connection. One snapshot of a group is received
// at a time, and one piece is sent to a node at a time. These locks are never nested.
//
// # Files
//
//   - service.go: what all transfers of a node share
//   - protocol.go: the steps and the format of incremental catch-up
//   - send.go, pace.go: sending a snapshot, without starving a busy log
//   - receive.go: receiving a snapshot
//   - verify.go: keeping a corrupt snapshot from Dragonboat, on both ends
package transfer
