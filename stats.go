package bourse

import (
	"context"
	"errors"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/model"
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
	Storage    StorageStats // of the local log; zero in a cluster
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

	Flows *FlowStats // nil if no flow was ever started

	// LastBackup is when the last complete Backup since the broker was opened began; zero: none. In a cluster, it is that of this node.
	LastBackup time.Time

	// Stale means that this node of a cluster is starting, is behind, has no quorum or has failed. Queues and Schedules are then those that
	// it knows, which may be none. QueueStats.Stale says the same about the figures of one queue.
	Stale bool
}

// StatsContext returns a snapshot of the broker. It briefly blocks each queue, so call it every few seconds rather than for each message.
//
// A client of package remote waits for its server until ctx ends. A node of a cluster needs no quorum; see Stats.Stale. Errors: ErrClosed,
// remote.ErrDenied, or one that matches ctx.Err().
func (b *Broker) StatsContext(ctx context.Context) (Stats, error) {
	var s backend.Stats
	err := b.canQuery(ctx)
	if err == nil {
		s, err = b.backend.Stats(ctx)
	}
	if err != nil {
		return Stats{}, errorf("statistics: %w", err)
	}
	return b.statsOf(&s), nil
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

// QueueStats is a snapshot of one queue. Its cumulative counters start at the declaration and survive restarts.
type QueueStats struct {
	Name      string
	Ready     int   // messages waiting for a consumer
	Unacked   int   // messages delivered and not yet settled
	Delayed   int   // messages waiting for their delivery time, or for the end of a backoff
	Suspended int   // those of Delayed that are durable jobs in a Sleep or an Await; they do not count in Length
	Retrying  int   // those of Delayed that have failed and wait for a retry; the rest are scheduled, snoozed or suspended
	Dying     int   // dead letters that are not yet in a dead-letter queue, or are stuck because they are unreadable
	Bytes     int64 // size of all these messages, including headers and names
	Transient int   // how many of them are in memory only; the counters include such messages until the broker closes
	Consumers int
	Leader    uint64 // in a cluster: the node that leads the queue; 0: unknown
	Shard     uint64 // in a cluster: the number of its Raft group, which other queues may share
	Waiting   int    // publishes blocked on this queue, see Block

	Nodes []uint64 // in a cluster: the nodes that store the queue, ascending; nil: all members do
	Stale bool     // the figures are the last known ones, or zero: no such node has answered, or this one is behind or has no quorum

	Length      int64 // messages that count against MaxMessages
	LengthBytes int64 // size of these messages, which counts against MaxBytes
	MaxMessages int64 // the limits of the queue; 0: none
	MaxBytes    int64

	// Lag is how long the next ready message has been due, at the priority level where that is longest. Unlike Oldest it leaves out delays,
	// backoffs and suspensions, so it says whether consumers keep up. It may be too low for retries that were ready at a restart.
	Lag time.Duration

	Oldest    time.Duration // age of the next ready message outside paused groups; 0 if there is none
	Paused    bool          // by Broker.Pause
	HeldUntil time.Time     // when Queue.Rate allows the next delivery, even if the queue is empty, or else a group's rate; zero: now
	Epoch     uint64        // Delivery.Epoch of the single active consumer; 0: there is none
	Levels    []LevelStats  // by priority level, from 0; nil if there is only one

	// Groups is the number of message groups with ready or delayed messages. LargestGroups lists the 10 largest of them, as
	// Broker.LargestGroups does. In Stats, which covers all queues, it has only the largest one. A remote client that may not consume
	// from the queue gets "(withheld by bourse)" for each ID.
	Groups        int
	LargestGroups []GroupStats
	PausedGroups  int // message groups that Broker.PauseGroup has paused, with or without messages
	PausedReady   int // those of Ready that belong to these groups

	// Shards holds the statistics of each shard of a sharded queue. The other numbers, including limits and Consumers, are then sums.
	// Oldest and Lag are the maximum, HeldUntil the earliest, and Paused means that all shards are paused. Leader, Shard and Epoch are 0.
	Shards []QueueStats

	Enqueued  uint64 // messages that arrived
	Delivered uint64 // deliveries, including redeliveries
	Acked     uint64 // messages that were acked
	Failed    uint64 // deliveries that failed
	Released  uint64 // deliveries that were requeued without a failure, or ended by a suspension
	TimedOut  uint64 // failed deliveries that missed the ack deadline
	Dead      uint64 // messages that died
	Expired   uint64 // dead messages that exceeded their TTL
	Evicted   uint64 // dead messages that were evicted from the full queue
	Discarded uint64 // dead messages that were dropped: see DeadLetter, Queue.TTL, DropHead and Broker.Cancel
	Purged    uint64 // messages that Purge removed
	Cancelled uint64 // messages that Cancel removed, except dying ones
	Replayed  uint64 // messages that Replay returned to the queue where they had died
	Rejected  uint64 // publishes that were refused because the queue or their message group was full

	IDs        int    // IDs that Queue.Dedup remembers; some of them may have expired
	InboxIDs   int    // the same for Queue.Inbox
	Duplicates uint64 // publishes that were duplicates
	Forgotten  uint64 // IDs evicted early by Dedup.MaxIDs, InboxMemory.MaxIDs or StatusMemory.MaxBytes
	Done       uint64 // messages acked by Inbox.Done
}

// LevelStats is the state of one priority level of a queue.
type LevelStats struct {
	Ready  int           // messages waiting for a consumer
	Oldest time.Duration // age of the first of them; if its group is paused, of the one that the level delivers next; 0: none
}

// QueueStatsContext returns a snapshot of one queue. A node of a cluster answers without a quorum if it knows the queue; see
// QueueStats.Stale. Otherwise it waits as DeclarationsContext does. Errors: ErrNotFound, and those of DeclarationsContext.
func (b *Broker) QueueStatsContext(ctx context.Context, queue string) (QueueStats, error) {
	var q backend.QueueStats
	err := b.canQuery(ctx)
	if err == nil {
		err = b.confirmed(ctx, func() (doubtful bool, err error) {
			q, err = b.backend.QueueStats(ctx, queue)
			return errors.Is(err, ErrNotFound), err
		})
	}
	if err != nil {
		return QueueStats{}, errorf("statistics of %.255q: %w", queue, err)
	}
	return queueStatsOf(&q), nil
}

// CurrentStats is QueueStatsContext for a caller that must see its own effects. The snapshot includes every publish that was confirmed on
// any node before the call, and every ack, nack and reject made through this Broker. That costs a round trip through the queue's log.
// Errors: ErrNotFound, ErrLocked, ErrClosed, ErrNoQuorum, or one that matches ctx.Err().
func (b *Broker) CurrentStats(ctx context.Context, queue string) (QueueStats, error) {
	q, err := b.backend.CurrentStats(ctx, queue)
	if err != nil {
		return QueueStats{}, errorf("statistics of %.255q: %w", queue, err)
	}
	return queueStatsOf(&q), nil
}

func queueStatsOf(q *backend.QueueStats) QueueStats { return statsWithGroups(q, backend.GroupsOfQueue) }

// statsWithGroups converts q, in which each shard lists up to that many message groups.
func statsWithGroups(q *backend.QueueStats, groups int) QueueStats {
	if q.Shards != nil {
		shards := make([]QueueStats, len(q.Shards))
		for i := range shards {
			shards[i] = queueStatsOf(&q.Shards[i])
		}
		whole := sumOf(q.Name, shards)
		whole.LargestGroups = largestOfShards(q.Shards, groups)
		return whole
	}
	s := QueueStats{
		Name: q.Name, Ready: q.Ready, Unacked: q.Unacked, Delayed: q.Delayed, Suspended: q.Suspended, Dying: q.Dying, Bytes: q.Bytes,
		Consumers: q.Consumers, Leader: q.Leader, Shard: q.Group, Waiting: q.Waiting, Nodes: q.Nodes, Stale: q.Stale,
		Length: q.Length, LengthBytes: q.LengthBytes, MaxMessages: q.MaxMessages, MaxBytes: q.MaxBytes,
		Oldest: q.Oldest, Paused: q.Paused, HeldUntil: q.HeldUntil, Epoch: q.Epoch,
		PausedGroups: q.PausedGroups, PausedReady: q.PausedReady, Retrying: q.Retrying, Lag: q.Oldest - q.NotDue,
		Groups: q.Groups, LargestGroups: convertEach(q.LargestGroups, groupStatsOf),
		Levels:   convertEach(q.Levels, func(l *model.LevelStats) LevelStats { return LevelStats(*l) }),
		Enqueued: q.Count.Enqueued, Delivered: q.Count.Delivered, Acked: q.Count.Acked, Failed: q.Count.Failed,
		Released: q.Count.Released, TimedOut: q.Count.TimedOut, Dead: q.Count.Dead,
		Expired: q.Count.Expired, Evicted: q.Count.Evicted, Discarded: q.Count.Discarded, Rejected: q.Count.Rejected,
		Purged: q.Count.Purged, Cancelled: q.Count.Cancelled, Replayed: q.Count.Replayed,
		IDs: q.IDs, InboxIDs: q.InboxIDs, Duplicates: q.Count.Duplicates, Forgotten: q.Count.Forgotten, Done: q.Count.Done,
	}
	if q.Overlay != nil {
		s.addOverlay(queueStatsOf(q.Overlay))
	}
	return s
}

// addOverlay adds the statistics of the queue's overlay, which holds its transient messages.
func (s *QueueStats) addOverlay(a QueueStats) {
	s.Transient = a.Ready + a.Unacked + a.Delayed + a.Dying
	s.Ready += a.Ready
	s.Unacked += a.Unacked
	s.Delayed += a.Delayed
	s.Suspended += a.Suspended
	s.Retrying += a.Retrying
	s.Dying += a.Dying
	s.Bytes += a.Bytes
	s.Oldest = max(s.Oldest, a.Oldest)
	s.Lag = max(s.Lag, a.Lag)
	for i := range min(len(a.Levels), len(s.Levels)) { // they may differ while an Update is under way
		s.Levels[i].Ready += a.Levels[i].Ready
		s.Levels[i].Oldest = max(s.Levels[i].Oldest, a.Levels[i].Oldest)
	}
	s.Enqueued += a.Enqueued
	s.Delivered += a.Delivered
	s.Acked += a.Acked
	s.Failed += a.Failed
	s.Released += a.Released
	s.TimedOut += a.TimedOut
	s.Dead += a.Dead
	s.Expired += a.Expired
	s.Discarded += a.Discarded
	s.Purged += a.Purged
	s.Cancelled += a.Cancelled
}

// sumOf aggregates the shards of a queue, as QueueStats.Shards describes.
func sumOf(name string, shards []QueueStats) QueueStats {
	whole := QueueStats{Name: name, Shards: shards, Paused: true, HeldUntil: shards[0].HeldUntil}
	sum := reflect.ValueOf(&whole).Elem()
	for i := range shards {
		s, oldest, lag := &shards[i], whole.Oldest, whole.Lag
		for f, one := 0, reflect.ValueOf(s).Elem(); f < sum.NumField(); f++ {
			if total := sum.Field(f); total.CanInt() {
				total.SetInt(addCapped(total.Int(), one.Field(f).Int()))
			} else if total.CanUint() {
				total.SetUint(total.Uint() + one.Field(f).Uint())
			}
		}
		whole.Oldest = max(oldest, s.Oldest)
		whole.Lag = max(lag, s.Lag)
		whole.Paused = whole.Paused && s.Paused
		whole.Nodes = slices.Concat(whole.Nodes, s.Nodes)
		whole.Stale = whole.Stale || s.Stale
		if s.HeldUntil.Before(whole.HeldUntil) {
			whole.HeldUntil = s.HeldUntil
		}
		for level, l := range s.Levels { // their number may differ while an Update is under way
			if level == len(whole.Levels) {
				whole.Levels = append(whole.Levels, LevelStats{})
			}
			whole.Levels[level].Ready += l.Ready
			whole.Levels[level].Oldest = max(whole.Levels[level].Oldest, l.Oldest)
		}
	}
	whole.Leader = 0
	whole.Shard = 0
	whole.Epoch = 0
	whole.Nodes = slices.Compact(slices.Sorted(slices.Values(whole.Nodes)))
	return whole
}

// addCapped adds two non-negative numbers and saturates, because a limit may be as high as math.MaxInt64.
func addCapped(a, b int64) int64 { return a + min(b, math.MaxInt64-a) }

// ConsumerStats is the state of one subscription, including that of a Work.
type ConsumerStats struct {
	ID       string // see Subscription.ID
	Prefetch int    // current limit of unacked messages; 0 while it drains, or while its Work has no free handler for this queue
	Unacked  int    // includes prefetched messages that Next has not returned yet; may exceed Prefetch with WorkOptions.AutoPrefetch
	Priority int
	Standby  bool // another consumer is the active one, see Queue.SingleActiveConsumer
}

// ConsumersContext returns the subscriptions of a queue on all nodes, oldest first and shard by shard. An unknown queue has none. It waits
// as DeclarationsContext does. Errors: ErrNoQuorum if no node that stores the queue answers, and those of DeclarationsContext.
func (b *Broker) ConsumersContext(ctx context.Context, queue string) ([]ConsumerStats, error) {
	var all []model.ConsumerStats
	err := b.canQuery(ctx)
	if err == nil {
		all, err = b.backend.Consumers(ctx, queue)
	}
	if err != nil {
		return nil, errorf("consumers of %.255q: %w", queue, err)
	}
	return convertEach(all, consumerStatsOf), nil
}

func consumerStatsOf(c *model.ConsumerStats) ConsumerStats {
	return ConsumerStats{ID: c.ID.String(), Prefetch: c.Prefetch, Unacked: c.Unacked, Priority: c.Priority, Standby: c.Standby}
}

// ClientStats describes a process that uses this broker through package remote.
type ClientStats struct {
	ID      string // of its session, for Broker.Disconnect
	Name    string // from its token or certificate; empty on a Unix socket
	Address string // of its last connection; empty on a Unix socket

	// Program, Host and PID are what the client says about itself, and are not verified.
	Program, Host string
	PID           int

	Since     time.Time // start of the session
	Connected bool      // false while the server waits for it to reconnect, until its lease ends

	TokenExpires   time.Time // when the session ends, unless the client renews its token; zero if it has no token that expires
	PreviousSecret bool      // its token is from remote.ServerOptions.PreviousSecret, so removing that would lock it out

	Published, Delivered uint64 // messages confirmed to it and delivered to it in this session
	Pending              int    // its unconfirmed publishes
	Consumers            []ClientConsumer
	AwaitedQueues        []string // that its calls of Work wait for, sorted; see WorkOptions.WaitForQueue
}

// ClientConsumer is a consumer of a client: a Subscription, or one queue or shard of a Work.
type ClientConsumer struct {
	ID                string // as in ConsumerStats and Browsed.Holder
	Queue             string
	Prefetch, Unacked int
}

// Disconnect ends the session of the client with that ClientStats.ID. Its handlers are cancelled, and its unacked messages are requeued
// without counting a failure. The client reconnects by itself; to keep it out, refuse it in remote.ServerOptions.Authorize.
//
// The error is ErrNotFound if there is no such client. A cluster node knows only the clients that are connected to it.
func (b *Broker) Disconnect(ctx context.Context, id string) error {
	if err := b.backend.Disconnect(ctx, id); err != nil {
		return errorf("disconnect client %.255q: %w", id, err)
	}
	return nil
}

func clientStatsOf(c *backend.ClientStats) ClientStats {
	return ClientStats{
		ID: c.ID, Name: c.Name, Address: c.Address, Program: c.Program, Host: c.Host, PID: c.PID, Since: c.Since, Connected: c.Connected,
		Published: c.Published, Delivered: c.Delivered, Pending: c.Pending, TokenExpires: c.TokenExpires, PreviousSecret: c.PreviousSecret,
		AwaitedQueues: c.AwaitedQueues,
		Consumers:     convertEach(c.Consumers, func(c *backend.ClientConsumer) ClientConsumer { return ClientConsumer(*c) }),
	}
}

// JobProblem is a fault of jobs or workers that someone should look at. It is listed in Stats.JobProblems while its cause lasts.
type JobProblem struct {
	// Reason is one of:
	//
	//   - "jobs_failing": most jobs of a queue, or of one Kind, fail
	//   - "unknown_kind": no worker has a handler for a Kind
	//   - "handler_stuck": a handler still runs although its context has ended
	//   - "worker_failing": a Worker fails jobs that other workers complete
	//   - "job_returning": a message is delivered again and again without a failure
	//   - "crash_suspect": a message was unacked in several crashes in a row, see Queue.MaxCrashes
	//   - "group_blocked": a message Group waits behind a failing job
	//   - "no_worker": for ten minutes a queue has had due jobs, and no consumer
	//   - "option_ignored": jobs are enqueued with an option for which their queue lacks a setting
	//   - "outbox_stalled": the first row of an outbox is not relayed. Queue is its destination: a queue, or "exchange " and a name
	//   - "no_login": nobody can log in to a server with a definitions file. Queue is empty
	Reason string
	Queue  string
	Kind   string        // of the jobs; empty if the problem is not about one kind
	Worker string        // the consumer or process; empty if the problem is not about one worker
	Job    string        // the ID of one affected job, if it is known
	Group  string        // for "group_blocked": one of the message groups
	Detail string        // the latest error; for "option_ignored" the option and the setting that it needs
	Count  int           // how many jobs, handlers or message groups are affected
	Age    time.Duration // how long the problem has lasted; 0 if that is unknown
}

func jobProblemOf(p *model.JobProblem) JobProblem { return JobProblem(*p) }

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
	Flow   string // the ID of one of them; withheld from a client without the permission Administer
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
	Transient int64 // the bodies of transient messages or, with Options.InMemory, of all
	IDs       int64 // IDs for Queue.Dedup and Queue.Inbox, outcomes for Queue.Status, and flows with their done steps
	Pending   int64 // unconfirmed publishes
	Cached    int64 // recent records of the local log, and the indexes by ID of Broker.Job
	ReadAhead int64 // read-ahead buffers of the local log
	Full      bool  // backpressure: all publishers, or those of a queue beyond its share, block until usage falls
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
	Flow  string // the ID of the largest of the oldest 8,192 flows; withheld from a client without the permission Administer
}

// convertEach converts the elements of a slice. An empty slice becomes nil.
func convertEach[From, To any](from []From, convert func(*From) To) (to []To) {
	to = slices.Grow(to, len(from))
	for i := range from {
		to = append(to, convert(&from[i]))
	}
	return to
}
