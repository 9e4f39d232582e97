package bourse

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logging"
)

// Stats is the state of a broker at one moment.
type Stats struct {
	Queues     []QueueStats    // by name; includes ParkingQueue
	Schedules  []ScheduleStats // by name
	Published  uint64          // messages confirmed since the broker was opened, including unroutable ones
	Unroutable uint64          // confirmed messages that were dropped because no queue was bound for them
	Pending    int             // unconfirmed publishes
	// Parked counts the dead letters since the broker was opened that went to ParkingQueue although the DeadLetter of
	// their queue names an exchange or a queue. Either that does not exist, or it led to no queue, or it led round in a
	// cycle. The Logger names the queues.
	Parked uint64
	// LogDropped counts the log records that the handler of Options.Logger did not get because it was too slow, and
	// those during which it panicked.
	LogDropped uint64
	Storage    StorageStats // of the local log; zero with another Engine
	Memory     MemoryStats
	Cluster    ClusterStats // zero for a broker that is alone
}

// Stats returns the state of the broker. It stops each queue for a moment, so call it every few seconds, not for each
// message.
func (b *Broker) Stats() Stats {
	s := b.backend.Stats()
	return Stats{
		Queues:    convertEach(s.Queues, queueStatsOf),
		Schedules: convertEach(s.Schedules, func(s *backend.ScheduleStats) ScheduleStats { return ScheduleStats(*s) }),
		Published: s.Published, Unroutable: s.Unroutable, Pending: s.Pending, Parked: s.Parked,
		LogDropped: s.LogDropped + logging.Dropped(b.log),
		Storage:    StorageStats(s.Storage), Memory: MemoryStats(s.Memory), Cluster: clusterStatsOf(&s.Cluster),
	}
}

// convertEach converts the elements of a slice. An empty one becomes nil.
func convertEach[From, To any](from []From, convert func(*From) To) (to []To) {
	to = slices.Grow(to, len(from))
	for i := range from {
		to = append(to, convert(&from[i]))
	}
	return to
}

// ScheduleStats is the state of one schedule. Its totals count from the declaration, and survive restarts and Update.
type ScheduleStats struct {
	Name string
	// Next is the time of the next fire. Zero: there is none, or its time zone is unknown. In the past: it is due or held.
	Next time.Time
	// Last is the scheduled time of the last fire. Zero: there was none yet.
	Last       time.Time
	Fired      uint64 // messages published
	Skipped    uint64 // missed fires that CatchUp skipped; at most 10,000 are counted for each gap
	Unroutable uint64 // fires whose message went to no queue
	// Waiting says why the fire that is due cannot happen yet, such as a full queue or an unknown time zone. The
	// schedule tries again by itself. Empty: nothing prevents it. With an Engine of several nodes, the one that fires
	// knows.
	Waiting string
	// NoRoute says why no queue would get the message of a run now, such as: queue "mial": not found. Such runs are dropped
	// and counted in Unroutable. Empty: the message reaches a queue.
	NoRoute string
	// Held says that a run is due and waits for the program to declare the schedule, see Options.ScheduleWait. In a cluster
	// only the node that runs the schedules knows.
	Held bool
}

// StorageStats describe the local log.
type StorageStats struct {
	Segments    int    // files of the log in use
	Spares      int    // files prepared for later use
	Bytes       int64  // size of all these files
	References  int64  // references from messages in queues to the log
	Records     uint64 // records written since the broker was opened
	Written     uint64 // bytes of these records
	Syncs       uint64 // since the broker was opened
	Checkpoints uint64 // since the broker was opened
	Tail        int64  // bytes of log since the last checkpoint, which an open would replay
	DiskFull    bool   // there is no space for more segments, and publishes get ErrDiskFull
	DiskLow     bool   // at the last check less than Options.MinFreeDisk was free, and publishes get ErrDiskFull
	DiskFree    int64  // bytes free now in the file system of the directory; -1: not known
}

// MemoryStats is what a broker uses of Options.MemoryLimit, in bytes and by purpose. It counts what grows with
// messages, not code, topology or what callers hold. The garbage collector needs about as much again.
type MemoryStats struct {
	Limit     int64 // Options.MemoryLimit, or its default
	Used      int64 // the sum of the next six fields
	Waiting   int64 // entries of the messages in queues, wherever their bodies are
	Transient int64 // the bodies of transient messages
	IDs       int64 // ids that Queue.Dedup and Queue.Inbox remember, and the outcomes of Queue.Status
	Pending   int64 // unconfirmed publishes
	Cached    int64 // recent records of the local log
	ReadAhead int64 // records of the local log that are likely to be read next
	Full      bool  // publishers block until less is used
	Waiters   int   // publishes that block before anything of them is stored, because of memory or Options.MaxPending
}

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
