package bourse

import (
	"context"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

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
	// backoffs and suspensions, so it says whether consumers keep up. It may be too low for retries that were ready at a restart. From a
	// server of an earlier release it equals Oldest.
	Lag time.Duration

	Oldest    time.Duration // age of the next ready message outside paused groups; 0 if there is none
	Paused    bool          // by Broker.Pause
	HeldUntil time.Time     // when Queue.Rate allows the next delivery, even if the queue is empty, or else a group's rate; zero: now
	Epoch     uint64        // Delivery.Epoch of the single active consumer; 0: there is none
	Levels    []LevelStats  // by priority level, from 0; nil if there is only one

	// Groups is the number of message groups with ready or delayed messages. LargestGroups lists the 10 largest of them, as
	// Broker.LargestGroups does. In Broker.Stats, which covers all queues, it has only the largest one. The IDs are empty for a remote
	// client that may not consume from the queue. A server or node of an earlier release reports no groups.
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

// CurrentStats is QueueStats for a caller that must see its own effects. The snapshot includes every publish that was confirmed on any
// node before the call, and every ack, nack and reject made through this Broker. That costs a round trip through the queue's log. Errors:
// ErrNotFound, ErrLocked, ErrClosed, ErrNoQuorum, or one that matches ctx.Err().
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

func consumerStatsOf(c *model.ConsumerStats) ConsumerStats {
	return ConsumerStats{ID: c.ID.String(), Prefetch: c.Prefetch, Unacked: c.Unacked, Priority: c.Priority, Standby: c.Standby}
}
