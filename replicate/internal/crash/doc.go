// Package crash ends the process when a node can no longer know what its log holds. A node that went on after a failed write could confirm
// data that it has not stored, and a restart is always safe.
package crash
