// Package stopper ends the background work of a node. All parts of a node share one Stopper: they start their goroutines through it, sleep
// through it, and register the calls that must end before the node's logs are closed.
//
// It starts no goroutine of its own. Its lock is a leaf.
package stopper
