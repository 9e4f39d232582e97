package backend

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// Stats is the source of bourse.Stats, which describes the fields.
type Stats struct {
	Queues                        []QueueStats
	Schedules                     []ScheduleStats
	Published, Unroutable, Parked uint64
	Pending                       int
	LogDropped                    uint64 // log lines dropped by the engine's own logger
	Storage                       StorageStats
	Disk                          DiskStats
	Offsite                       OffsiteStats
	Memory                        MemoryStats
	Pinned                        []PinnedMemory
	Cluster                       ClusterStats
	Clients                       []ClientStats
	Flows                         *FlowStats
	JobProblems                   []model.JobProblem
	LastBackup                    time.Time
	Stale                         bool
}

// DiskStats is bourse.DiskStats.
type DiskStats struct {
	State, Problem string
	Fsyncs         model.Histogram
}

// OffsiteStats is bourse.OffsiteStats.
type OffsiteStats struct {
	State, Problem string
	Wait           bool
	Lag            time.Duration
}

// FlowStats is bourse.FlowStats.
type FlowStats struct {
	Running                 int
	Oldest                  time.Duration
	Done, Failed, Cancelled uint64
	Attention               []FlowAttention
}

// FlowAttention is bourse.FlowAttention.
type FlowAttention struct {
	Reason string
	Flows  int
	Flow   string
	Queue  string
	Steps  int
}

// PinnedMemory is bourse.PinnedMemory.
type PinnedMemory struct {
	Use         string
	Bytes       int64
	Queue, Flow string
}

// QueueStats is the source of bourse.QueueStats. A queue with shards has only Name and Shards.
type QueueStats struct {
	model.Stats
	Name                                       string
	Count                                      model.Counters
	Levels                                     []model.LevelStats
	Length, LengthBytes, MaxMessages, MaxBytes int64
	Oldest                                     time.Duration
	HeldUntil                                  time.Time
	Paused                                     bool
	Waiting                                    int
	Epoch, Leader, Group                       uint64
	Nodes                                      []uint64
	Stale                                      bool
	Groups                                     int
	LargestGroups                              []model.GroupStats

	Overlay *QueueStats // the transient messages of a durable queue, which the fields above leave out
	Shards  []QueueStats

	// Flows carries the summary of the parking queue to a proxy, without a call of its own. The broker passes it on as Stats.Flows.
	Flows *model.FlowSummary
	// Problems likewise carries the problems of a queue to a proxy. The broker passes them on as Stats.JobProblems.
	Problems []QueueProblem

	// NotDue is Oldest minus the lag.
	NotDue time.Duration
	// Redelivered is machine.Queue.Redelivered. It is not in Count, since old snapshots lack it.
	Redelivered uint64
}

// QueueProblem is a problem that one queue or shard shows, without the names of the queue and the worker.
type QueueProblem struct {
	model.JobProblem
	Consumer model.ConsumerID // 0: it is not about one consumer
}

// ScheduleStats is bourse.ScheduleStats.
type ScheduleStats struct {
	Name                       string
	Next, Last                 time.Time
	Fired, Skipped, Unroutable uint64
	Waiting, NoRoute           string
	Held, Paused               bool
	Missed                     time.Time
}

// ClusterStats is bourse.ClusterStats.
type ClusterStats struct {
	Node, Leader, Lag uint64
	Leaderless        int
	Nodes             []NodeStats
	Busiest           []QueueLoad
	Members           []engine.MemberStats
	Problems          []engine.Problem
	Voters, Replicas  int
	Moves             []engine.Move
	MovesPaused       bool
	Stopped, NeededBy []string
	MostReplicas      int
	Elections         uint64
}

// NodeStats is bourse.NodeStats.
type NodeStats struct {
	Node    uint64
	Name    string
	Leads   int
	Load    float64
	Session uint32
	Lease   time.Duration
}

// QueueLoad is bourse.QueueLoad.
type QueueLoad struct {
	Name   string
	Leader uint64
	Load   float64
	Lag    uint64
}

// Node is a Backend that may be one node of a cluster.
type Node interface {
	// CutOff reports whether the node has no session in its cluster, so that its calls wait for a majority. It does not block.
	CutOff() bool
}

// Health is bourse.Health.
type Health struct {
	Live, Ready, SafeToStop bool
	WhyNotReady, WhyNotSafe string
	BrokerChanged           string
}

// Activity is bourse.Activity without the figures of handlers, which the process that runs them counts.
type Activity struct {
	Confirmed, Failed uint64
	Confirm           model.Histogram
	Total             model.Activity
	Queues            []QueueActivity
}

// QueueActivity is the activity of one queue, summed over its shards.
type QueueActivity struct {
	model.Activity
	Name string
	ID   model.QueueID
}

// MemoryStats is bourse.MemoryStats.
type MemoryStats struct {
	Limit, Used, Waiting, Transient, IDs, Pending, Cached, ReadAhead int64
	Full                                                             bool
	Waiters                                                          int
	DoneSteps                                                        int64
}

// StorageStats is bourse.StorageStats.
type StorageStats struct {
	Segments, Spares                     int
	Bytes, References                    int64
	Records, Written, Syncs, Checkpoints uint64
	Tail                                 int64
	DiskFull, DiskLow                    bool
	DiskFree                             int64
}

// AllRedelivered returns Redelivered for the whole queue, with its shards and its transient messages.
func (q *QueueStats) AllRedelivered() uint64 {
	n := q.Redelivered
	if q.Overlay != nil {
		n += q.Overlay.AllRedelivered()
	}
	for i := range q.Shards {
		n += q.Shards[i].AllRedelivered()
	}
	return n
}
