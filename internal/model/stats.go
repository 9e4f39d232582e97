package model

import "time"

// Stats is what a queue holds at one moment.
type Stats struct {
	Ready     int   // messages that wait for a consumer
	Unacked   int   // messages that were delivered and are not settled
	Delayed   int   // messages that wait for a time
	Suspended int   // those of Delayed that are suspended durable jobs
	Retrying  int   // those of Delayed that have failed
	Dying     int   // dead messages that are not in their dead-letter queues yet
	Bytes     int64 // size of all these messages
	Consumers int   // subscribed consumers; those for Get do not count
	IDs       int   // message ids that Settings.Dedup remembers; some may have expired
	InboxIDs  int   // likewise, ids that the inbox remembers

	PausedGroups int // message groups that are paused, with or without messages
	PausedReady  int // those of Ready that belong to them
}

// Counters are the totals of a queue since it was declared. They are part of the machine's state.
type Counters struct {
	Enqueued  uint64 // messages that arrived
	Delivered uint64 // deliveries
	Acked     uint64 // messages that were acked
	Failed    uint64 // deliveries that failed: nack, reject, deadline, lost consumer
	Released  uint64 // deliveries that were requeued without a failure
	TimedOut  uint64 // those of Failed whose deadline passed
	Dead      uint64 // messages that died
	Expired   uint64 // those of Dead whose TTL was over
	Discarded uint64 // those of Dead that were dropped: by their DeadLetter or by Cancel, or expired or evicted without a way out
	Moved     uint64 // those of Dead that are in their dead-letter queues
	Purged    uint64 // messages removed by Purge
	Cancelled uint64 // messages removed by Cancel, without those that were dying
	Replayed  uint64 // messages that were replayed to the queue in which they had died
	Rejected  uint64 // publishes refused at a limit
	Evicted   uint64 // those of Dead that were evicted at a limit

	Duplicates uint64 // publishes that were duplicates
	Forgotten  uint64 // ids and outcomes forgotten early
	Done       uint64 // those of Acked that went into the inbox

}

// LevelStats is the state of one level of a queue with priorities.
type LevelStats struct {
	Ready  int           // messages that wait for a consumer
	Oldest time.Duration // how long the first of them has waited since it arrived; 0 if there is none
}

// ConsumerStats is the state of one consumer.
type ConsumerStats struct {
	ID                          ConsumerID
	Prefetch, Unacked, Priority int
	Standby                     bool
}

// BacklogClass is what the memory limit knows about the backlog of one queue.
type BacklogClass uint8

const (
	BacklogShort   BacklogClass = iota
	BacklogLong                 // it has reached LongBacklogMessages, or in a transient queue LongBacklogBytes
	BacklogFailing              // it is long, and has failed jobs
)

// The sizes from which a backlog is long.
const (
	LongBacklogMessages = 1000
	LongBacklogBytes    = 256 << 10
)

// MemoryUsage is an estimate of the memory that something takes, in bytes.
type MemoryUsage struct {
	Messages int64 // memory of messages, which is freed when they leave
	IDs      int64 // memory of remembered ids and outcomes, which no consumer can free
	Outcomes int64 // the part of IDs for outcomes and generated ids, which alone must not block publishers
	Done     int64 // the part of IDs for ended flows and done steps, which have their own limits and never block

	History      int64 // memory of attempts and finished jobs, which are trimmed to make room for publishes
	HistoryBytes int64 // what the finished jobs take in the log

	Count int64 // the number of messages, which unlike their memory does not grow when they fail
}

// Plus returns the sum of w and o.
func (w MemoryUsage) Plus(o MemoryUsage) MemoryUsage {
	return MemoryUsage{
		Messages: w.Messages + o.Messages, IDs: w.IDs + o.IDs, Outcomes: w.Outcomes + o.Outcomes, Done: w.Done + o.Done,
		History: w.History + o.History, HistoryBytes: w.HistoryBytes + o.HistoryBytes, Count: w.Count + o.Count,
	}
}

// Minus returns w minus o.
func (w MemoryUsage) Minus(o MemoryUsage) MemoryUsage {
	return MemoryUsage{
		Messages: w.Messages - o.Messages, IDs: w.IDs - o.IDs, Outcomes: w.Outcomes - o.Outcomes, Done: w.Done - o.Done,
		History: w.History - o.History, HistoryBytes: w.HistoryBytes - o.HistoryBytes, Count: w.Count - o.Count,
	}
}
