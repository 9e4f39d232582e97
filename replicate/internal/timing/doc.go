// Package timing derives the timeouts of a node from Config.RTT, so that all parts agree on them. It also measures for how long the machine
// was suspended, which leases must take into account.
//
// It has no goroutines and no locks.
package timing
