package bourse

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/logging"
)

// Stats is a snapshot of a broker's state.
type Stats struct {
	Queues     []QueueStats    // sorted by name; includes ParkingQueue
	Schedules  []ScheduleStats // sorted by name
	Published  uint64          // messages confirmed since the broker was opened, including unroutable ones
	Unroutable uint64          // confirmed messages that were dropped because they matched no queue
	Pending    int             // unconfirmed publishes
	// Parked counts the dead letters, since the broker was opened, that fell back to ParkingQueue because their Queue.DeadLetter target was
	// missing, routed to no queue or formed a cycle, and the steps that were parked with ReasonOrphan. The log names the queues.
	Parked uint64
	// LogDropped counts the log records that were lost because the handler of Options.Logger was too slow or panicked.
	LogDropped uint64
	Storage    StorageStats // of the local log; zero with another Engine
	Disk       DiskStats    // of a single process or of this node; zero in memory
	Offsite    OffsiteStats // zero without Options.Offsite
	Memory     MemoryStats
	// Pinned lists the uses of memory that consumers cannot free and that take at least 1/16 of Options.MemoryLimit, largest first.
	Pinned  []PinnedMemory
	Cluster ClusterStats  // zero for a single process
	Clients []ClientStats // processes that are connected through package remote, oldest first; in a cluster, to this node

	AwaitedQueues []string // that calls of Work on this Broker wait for, sorted; see WorkOptions.WaitForQueue

	// JobProblems lists the current faults of jobs and workers.
	JobProblems []JobProblem

	Flows *FlowStats // nil if no flow was ever started, or if the server runs an earlier release

	// LastBackup is when the last complete Backup since the broker was opened began; zero: none. In a cluster, it is that of this node.
	LastBackup time.Time

	// Stale means that this node of a cluster is starting, is behind, has no quorum or has failed. Queues and Schedules are then those that
	// it knows, which may be none. QueueStats.Stale says the same about the figures of one queue.
	Stale bool
}

func (b *Broker) statsOf(s *backend.Stats) Stats {
	return Stats{
		Queues:    convertEach(s.Queues, func(q *backend.QueueStats) QueueStats { return statsWithGroups(q, backend.GroupsOfEach) }),
		Schedules: convertEach(s.Schedules, func(s *backend.ScheduleStats) ScheduleStats { return ScheduleStats(*s) }),
		Published: s.Published, Unroutable: s.Unroutable, Pending: s.Pending, Parked: s.Parked, Stale: s.Stale,
		LastBackup: s.LastBackup,
		LogDropped: s.LogDropped + logging.Dropped(b.log),
		Storage:    StorageStats(s.Storage), Memory: MemoryStats(s.Memory), Cluster: clusterStatsOf(&s.Cluster),
		Disk:    DiskStats{State: s.Disk.State, Problem: s.Disk.Problem, Fsyncs: Histogram{s.Disk.Fsyncs}},
		Offsite: OffsiteStats(s.Offsite),
		Pinned:  convertEach(s.Pinned, func(p *backend.PinnedMemory) PinnedMemory { return PinnedMemory(*p) }),
		Clients: convertEach(s.Clients, clientStatsOf), AwaitedQueues: b.workers.AwaitedQueues(),
		Flows: flowStatsOf(s.Flows), JobProblems: convertEach(jobhealth.Visible(b.health.AddTo(s.JobProblems)), jobProblemOf),
	}
}

// convertEach converts the elements of a slice. An empty slice becomes nil.
func convertEach[From, To any](from []From, convert func(*From) To) (to []To) {
	to = slices.Grow(to, len(from))
	for i := range from {
		to = append(to, convert(&from[i]))
	}
	return to
}

// FlowStats sums up the flows of package flow. Its cost does not depend on the number of flows or steps.
type FlowStats struct {
	Running int           // flows that have not ended; in a cluster every node reports all of them
	Oldest  time.Duration // since the start of the oldest running flow
	// Done, Failed and Cancelled count the ends of flows since the broker was opened. A retried flow counts at each end. In a cluster only
	// the node that leads ParkingQueue counts, so add up the nodes.
	Done, Failed, Cancelled uint64
	// Attention has an entry for each reason for which flows need attention, and for "no_consumer" one for each queue.
	Attention []FlowAttention
}

// FlowAttention is the flows that need an operator for one reason.
type FlowAttention struct {
	Reason string // a flow.Attention
	Flows  int    // how many; 0 for "no_consumer"
	Flow   string // the ID of one of them; "" for a client without the permission Administer
	Queue  string // for "no_consumer": the queue
	Steps  int    // for "no_consumer": its active steps
}

func flowStatsOf(s *backend.FlowStats) *FlowStats {
	if s == nil {
		return nil
	}
	return &FlowStats{
		Running: s.Running, Oldest: s.Oldest, Done: s.Done, Failed: s.Failed, Cancelled: s.Cancelled,
		Attention: convertEach(s.Attention, func(a *backend.FlowAttention) FlowAttention { return FlowAttention(*a) }),
	}
}

// StorageStats describes the local write-ahead log.
type StorageStats struct {
	Segments    int    // segment files in use
	Spares      int    // preallocated segment files
	Bytes       int64  // size of all these files
	References  int64  // references from messages, their values and histories to log records
	Records     uint64 // records written since the broker was opened
	Written     uint64 // bytes of these records
	Syncs       uint64 // fsyncs since the broker was opened
	Checkpoints uint64 // since the broker was opened
	Tail        int64  // bytes of log since the last checkpoint, which recovery would replay
	DiskFull    bool   // no space for more segments; publishes fail with ErrDiskFull
	DiskLow     bool   // less than Options.MinFreeDisk was free at the last check; publishes fail with ErrDiskFull
	DiskFree    int64  // free bytes in the directory's file system; -1: unknown
}

// DiskStats describes how well the disk under the log works. Its free space is in StorageStats and engine.MemberStats.
type DiskStats struct {
	// State is "ok", or one of these:
	//
	//	slow         in a cluster, its fsyncs take much longer than those of the other nodes
	//	read_errors  some data was unreadable or corrupt in the last minute
	//	failing      nothing can be read, so the broker is not ready
	//	hung         a read, write or fsync has not returned for 20 seconds, so the broker is not live
	State   string
	Problem string    // the cause and the remedy; empty for "ok"
	Fsyncs  Histogram // the times of the log's fsyncs since it was opened
}

// MemoryStats breaks down the use of Options.MemoryLimit, in bytes. It excludes code, the topology and memory that callers hold. The
// garbage collector needs about as much again.
type MemoryStats struct {
	Limit     int64 // Options.MemoryLimit, or its default
	Used      int64 // the sum of the next six fields
	Waiting   int64 // index entries of queued messages, without their bodies
	Transient int64 // the bodies of transient messages
	IDs       int64 // IDs for Queue.Dedup and Queue.Inbox, outcomes for Queue.Status, and flows with their done steps
	Pending   int64 // unconfirmed publishes
	Cached    int64 // recent records of the local log
	ReadAhead int64 // read-ahead buffers of the local log
	Full      bool  // backpressure: publishers block until usage falls
	Waiters   int   // publishes that are blocked by the memory limit or Options.MaxPending, with nothing stored yet

	// DoneSteps is the memory of ended flows and of the done steps of running flows. It is included in IDs and Used, but does not count
	// against Limit.
	DoneSteps int64
}

// PinnedMemory is a use of Options.MemoryLimit that consumers cannot free.
type PinnedMemory struct {
	// Use is "flows" for running flows without their done steps, "delayed" for messages that wait for a time, "dedup", "inbox" or "status"
	// for what those settings remember, "group_rates" for Queue.GroupRate, or "group_limits" for the pauses and limits of single
	// message groups. Later releases may add others.
	Use   string
	Bytes int64  // in all queues of this process
	Queue string // the queue with the largest share; "" for flows
	Flow  string // the ID of the largest of the oldest 8,192 flows; "" for a client without the permission Administer
}
