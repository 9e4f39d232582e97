// Package flowcontrol follows how far each follower of this node's groups has come, from the Raft messages that pass the transport.
// Dragonboat has no flow control, so the package keeps a leader from sending the same entries again and again to a follower that is behind.
// It also tells compaction which entries such a follower still needs.
//
// The package has no goroutines, and the lock of a Throttle is a leaf.
package flowcontrol
