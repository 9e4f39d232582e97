package bourse

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
)

// ClusterStats describe a cluster as one node sees it. No other node is asked, so one that is cut off shows what it last heard.
type ClusterStats struct {
	Node   uint64 // this node
	Leader uint64 // the node that leads the declarations, and fires the schedules; 0: none is known
	// Lag counts the log entries that this node has received and not applied yet, over all queues. An entry is a batch of
	// commands.
	Lag        uint64
	Leaderless int         // queues of which this node knows no leader
	Nodes      []NodeStats // those that have a session or lead a queue, by ascending Node
	Busiest    []QueueLoad // the ten queues with the highest Load, by descending Load; none without Load and Lag

	// Members are all members of the cluster, including this node and those that are down, by ascending Node.
	Members []engine.MemberStats
	// Problems are those that this node has found, and those that the members it hears report.
	Problems []engine.Problem
}

// NodeStats is the state of one node of a cluster.
type NodeStats struct {
	Node  uint64
	Leads int     // queues that it leads
	Load  float64 // of these queues together
	// Session is higher each time that the node joins: after a start, and after it has lost its lease. 0: it has none.
	Session uint32
	Lease   time.Duration // what is left of the session unless the node renews it
}

// QueueLoad is how much one queue of a cluster has to do.
type QueueLoad struct {
	Name   string
	Leader uint64  // as in QueueStats
	Load   float64 // commands a second, such as publishes and acks, as an average over some seconds
	Lag    uint64  // the part of ClusterStats.Lag that is in its Raft group
}

func clusterStatsOf(c *backend.ClusterStats) ClusterStats {
	return ClusterStats{
		Node: c.Node, Leader: c.Leader, Lag: c.Lag, Leaderless: c.Leaderless, Members: c.Members, Problems: c.Problems,
		Nodes:   convertEach(c.Nodes, func(n *backend.NodeStats) NodeStats { return NodeStats(*n) }),
		Busiest: convertEach(c.Busiest, func(q *backend.QueueLoad) QueueLoad { return QueueLoad(*q) }),
	}
}
