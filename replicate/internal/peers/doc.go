// Package peers defines the hello, in which a node tells another about itself, and the table with the last hello and the state of the
// connection of each other member.
//
// The transport writes the table. Identity checks, failover, admission control, health and feature negotiation read it, so none of them
// waits for the network. A hello is JSON: the names and tags of its fields are part of the protocol between releases. A hello is never
// modified once it is in the table.
//
// The package has no goroutines, and the lock of a Table is a leaf.
package peers
