// Package brokerenv holds what all parts of an embedded broker share: its clock, its logger, the topology that it routes by, its limits on
// message bodies in memory, and whether it is closing. It starts no goroutine and has no lock.
package brokerenv
