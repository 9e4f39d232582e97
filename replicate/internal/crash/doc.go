// Package crash handles the errors after which a node cannot go on, such as a failed write. A node that went on could confirm data that it
// has not stored, and a restart is always safe. So the node stops, and its broker returns the failure. The process is left to its program.
package crash
