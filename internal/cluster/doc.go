// Package cluster knows which replica has a queue, and what differs between a single process and a cluster.
package cluster
