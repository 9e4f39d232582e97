package bourse

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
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

// mostBusiest is the highest length of ClusterStats.Busiest.
const mostBusiest = 10

func (b *node) clusterStats(now instant) ClusterStats {
	node, first := b.members.node, b.placement.first
	if node == nil {
		return ClusterStats{}
	}
	c := ClusterStats{Node: node.Node(), Leader: node.Leader(first.number)}
	if monitor, ok := node.(engine.Monitor); ok {
		report := monitor.Report()
		c.Members, c.Problems = report.Members, report.Problems
	}
	first.mu.Lock()
	first.m.Leases(func(node uint64, session uint32, until instant) {
		c.Nodes = append(c.Nodes, NodeStats{Node: node, Session: session, Lease: max(0, time.Duration(until-now-first.m.Ahead))})
	})
	first.mu.Unlock()
	shards := map[*shard]QueueLoad{}
	for _, s := range b.placement.all() {
		load, lag := b.members.progress(s)
		shards[s] = QueueLoad{Leader: node.Leader(s.number), Load: load, Lag: lag}
		c.Lag += lag
	}
	for def := range b.topology.Load().Queues {
		if q, ok := shards[b.placement.of(def.ID)]; ok {
			q.Name, q.Load = def.Name, q.Load*b.members.traffic.share(def.ID)
			c.add(q)
		}
	}
	slices.SortStableFunc(c.Busiest, func(a, b QueueLoad) int { return cmp.Compare(b.Load, a.Load) })
	c.Busiest = c.Busiest[:min(len(c.Busiest), mostBusiest)]
	return c
}

func (c *ClusterStats) add(q QueueLoad) {
	if q.Load > 0 || q.Lag > 0 {
		c.Busiest = append(c.Busiest, q)
	}
	if q.Leader == 0 {
		c.Leaderless++
		return
	}
	i, found := slices.BinarySearchFunc(c.Nodes, q.Leader, func(n NodeStats, node uint64) int { return cmp.Compare(n.Node, node) })
	if !found {
		c.Nodes = slices.Insert(c.Nodes, i, NodeStats{Node: q.Leader})
	}
	c.Nodes[i].Leads++
	c.Nodes[i].Load += q.Load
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

func (b *node) scheduleStats() (all []ScheduleStats) {
	states, offset := b.placement.first.scheduleStates()
	for i := range states {
		a := &states[i]
		s := ScheduleStats{Name: a.Name, Fired: a.Fired, Skipped: a.Skipped, Unroutable: a.Unroutable, Waiting: b.scheduler.waiting(a)}
		s.NoRoute, s.Held = b.noRoute(&a.Schedule), b.scheduler.wait.holds(a)
		if a.Due == 0 { // the scheduler has not come to it yet; this may read the file of a time zone
			if tt, bad := cron.New(a.Schedule, a.Since); bad == nil {
				a.Due = cron.Decide(a, &tt, a.Since).Next
			}
		}
		if a.Due != 0 && a.Due != machine.Never {
			s.Next = timeOf(a.Due, offset-a.Wall(offset))
		}
		s.Last = timeOf(a.Last, offset-a.Wall(offset))
		all = append(all, s)
	}
	return all
}

// QueueStats is the state of one queue. Its totals count from the declaration, and survive restarts.
type QueueStats struct {
	Name      string
	Ready     int   // messages that wait for a consumer
	Unacked   int   // messages that a consumer has and has not settled yet
	Delayed   int   // messages that wait for a time
	Dying     int   // messages on their way to a dead-letter queue, or that stay because they cannot be read
	Bytes     int64 // size of all these messages with headers and names
	Transient int   // how many of them are in memory only; the totals below include such messages until the broker is closed
	Consumers int
	Leader    uint64 // in a cluster: the node that orders what happens in this queue; 0: none is known
	Shard     uint64 // in a cluster: the number of its Raft group, which other queues may share
	Waiting   int    // publishes that wait for room in this queue, see Block

	Length      int64 // messages that count against MaxMessages
	LengthBytes int64 // size of these messages, which counts against MaxBytes
	MaxMessages int64 // the limits of the queue; 0: none
	MaxBytes    int64

	Oldest time.Duration // how long the next message has been in the queue; 0 if none is ready
	Paused bool          // by Broker.Pause
	// HeldUntil is the time until which Queue.Rate allows no delivery, whether there are messages or not. Zero: it
	// allows one now.
	HeldUntil time.Time
	// Epoch is that of the active consumer, see Delivery.Epoch. 0: there is none, or the queue has no
	// SingleActiveConsumer.
	Epoch  uint64
	Levels []LevelStats // by priority level, from 0; nil if there is only one
	// Shards has the figures of each shard, if the queue has Queue.Shards. The other numbers are then their sums, also the
	// limits and Consumers. Oldest is the highest and HeldUntil the earliest. Paused says that all shards are paused.
	// Leader, Shard and Epoch are 0.
	Shards []QueueStats

	Enqueued  uint64 // messages that arrived
	Delivered uint64 // deliveries made
	Acked     uint64 // messages that were acked
	Failed    uint64 // deliveries that failed
	Released  uint64 // deliveries that returned without a failure
	TimedOut  uint64 // failed deliveries whose deadline had passed
	Dead      uint64 // messages that died
	Expired   uint64 // dead messages that had waited too long
	Evicted   uint64 // dead messages that were evicted at a limit
	// Discarded counts the dead messages that were dropped: by DeadLetter.Discard, by Cancel, or because they expired
	// or were evicted in a queue without a DeadLetter.
	Discarded uint64
	Purged    uint64 // messages that Purge removed
	Cancelled uint64 // messages that Cancel removed, except dying ones
	Replayed  uint64 // messages that Replay returned to the queue where they had died
	Rejected  uint64 // publishes that were refused at a limit

	IDs        int    // IDs that Queue.Dedup remembers; some of them may have expired
	InboxIDs   int    // the same for Queue.Inbox
	Duplicates uint64 // publishes that were duplicates
	Forgotten  uint64 // IDs that were forgotten early because of Dedup.MaxIDs, InboxMemory.MaxIDs or StatusMemory.MaxBytes
	Done       uint64 // acked messages that Inbox.Done ended
}

// Stats returns the state of the broker. It stops each queue for a moment, so call it every few seconds, not for each
// message.
func (b *Broker) Stats() Stats {
	now := b.now()
	out := Stats{Published: b.published.Load(), Unroutable: b.unroutable.Load(), Parked: b.forwarder.parked.Load()}
	out.Pending = int(b.inFlight.Pending().Count())
	out.Memory = b.memoryStats()
	out.LogDropped = logging.Dropped(b.log)
	if e, ok := b.engine.(*local.Engine); ok {
		if e.Logger() != b.log {
			out.LogDropped += logging.Dropped(e.Logger())
		}
		out.Storage = StorageStats(e.Stats())
	}
	out.Schedules = b.scheduleStats()
	out.Cluster = b.clusterStats(now)
	t := b.topology.Load()
	out.Queues = slices.Grow(out.Queues, t.QueueCount())
	for def := range t.AllNamed {
		if q, ok := b.namedStats(&def, now); ok {
			out.Queues = append(out.Queues, q)
		}
	}
	return out
}

// QueueStats returns the state of one queue, or false if there is none of that name.
func (b *Broker) QueueStats(queue string) (QueueStats, bool) {
	def, ok := b.topology.Load().Named(queue)
	if !ok {
		return QueueStats{}, false
	}
	return b.namedStats(&def, b.now())
}

func (b *node) queueStats(id queueID, now instant) (QueueStats, bool) {
	shard := b.placement.of(id)
	if shard == nil {
		return QueueStats{}, false
	}
	shard.mu.Lock()
	defer shard.mu.Unlock()
	q := shard.m.Queues[id]
	if q == nil {
		return QueueStats{}, false
	}
	stats := statsOf(q, now+shard.m.Ahead, shard.m.Offset)
	stats.Waiting = shard.waitersLocked(id)
	if node := b.members.node; node != nil {
		stats.Leader, stats.Shard = node.Leader(shard.number), shard.number
	}
	if transient := b.placement.transientPart(id); transient != nil {
		transient.mu.Lock()
		defer transient.mu.Unlock()
		if beside := transient.m.Queues[id]; beside != nil {
			stats.add(statsOf(beside, now+transient.m.Ahead, transient.m.Offset))
		}
	}
	return stats, true
}

// add adds the transient part of a queue.
func (s *QueueStats) add(a QueueStats) {
	s.Transient = a.Ready + a.Unacked + a.Delayed + a.Dying
	s.Ready += a.Ready
	s.Unacked += a.Unacked
	s.Delayed += a.Delayed
	s.Dying += a.Dying
	s.Bytes += a.Bytes
	s.Oldest = max(s.Oldest, a.Oldest)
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

func statsOf(q *machine.Queue, now, offset instant) QueueStats {
	holds := q.Stats()
	s := QueueStats{
		Name: q.Def.Name, Ready: holds.Ready, Unacked: holds.Unacked, Delayed: holds.Delayed, Dying: holds.Dying, Bytes: holds.Bytes,
		Consumers: holds.Consumers,
		Paused:    q.Paused(),
		Epoch:     q.Epoch(),
		Enqueued:  q.Count.Enqueued, Delivered: q.Count.Delivered, Acked: q.Count.Acked, Failed: q.Count.Failed,
		Released: q.Count.Released, TimedOut: q.Count.TimedOut, Dead: q.Count.Dead,
		Expired: q.Count.Expired, Evicted: q.Count.Evicted, Discarded: q.Count.Discarded, Rejected: q.Count.Rejected,
		Purged: q.Count.Purged, Cancelled: q.Count.Cancelled, Replayed: q.Count.Replayed,
		IDs: holds.IDs, InboxIDs: holds.InboxIDs, Duplicates: q.Count.Duplicates, Forgotten: q.Count.Forgotten,
		Done: q.Count.Done, MaxMessages: q.Def.MaxMessages, MaxBytes: q.Def.MaxBytes,
	}
	if at := q.HeldUntil(now); at != 0 {
		s.HeldUntil = timeOf(at, offset)
	}
	for _, level := range q.Levels(now) {
		s.Levels = append(s.Levels, LevelStats(level))
	}
	s.Length, s.LengthBytes = q.Length()
	s.Oldest = q.Oldest(now)
	return s
}
