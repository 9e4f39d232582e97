// Package problems keeps the current problems of a node: the states of the cluster that an operator should know of. Any part may raise and
// clear a problem. The list logs when each begins and ends, and Stats and the node's hellos show it.
//
// Texts may quote other nodes, so they are cut and made printable. The package has no goroutines, and the lock of a List is a leaf.
package problems
