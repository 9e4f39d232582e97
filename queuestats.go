package bourse

import (
	"math"
	"reflect"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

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

// LevelStats is the state of one priority level of a queue.
type LevelStats struct {
	Ready  int           // messages that wait for a consumer
	Oldest time.Duration // how long the first of them has been in the queue; 0 if there is none
}

// QueueStats returns the state of one queue, or false if there is none of that name.
func (b *Broker) QueueStats(queue string) (QueueStats, bool) {
	q, ok := b.backend.QueueStats(queue)
	return queueStatsOf(&q), ok
}

func queueStatsOf(q *backend.QueueStats) QueueStats {
	if q.Shards != nil {
		shards := make([]QueueStats, len(q.Shards))
		for i := range shards {
			shards[i] = queueStatsOf(&q.Shards[i])
		}
		return sumOf(q.Name, shards)
	}
	s := QueueStats{
		Name: q.Name, Ready: q.Ready, Unacked: q.Unacked, Delayed: q.Delayed, Dying: q.Dying, Bytes: q.Bytes,
		Consumers: q.Consumers, Leader: q.Leader, Shard: q.Group, Waiting: q.Waiting,
		Length: q.Length, LengthBytes: q.LengthBytes, MaxMessages: q.MaxMessages, MaxBytes: q.MaxBytes,
		Oldest: q.Oldest, Paused: q.Paused, HeldUntil: q.HeldUntil, Epoch: q.Epoch,
		Levels:   convertEach(q.Levels, func(l *machine.LevelStats) LevelStats { return LevelStats(*l) }),
		Enqueued: q.Count.Enqueued, Delivered: q.Count.Delivered, Acked: q.Count.Acked, Failed: q.Count.Failed,
		Released: q.Count.Released, TimedOut: q.Count.TimedOut, Dead: q.Count.Dead,
		Expired: q.Count.Expired, Evicted: q.Count.Evicted, Discarded: q.Count.Discarded, Rejected: q.Count.Rejected,
		Purged: q.Count.Purged, Cancelled: q.Count.Cancelled, Replayed: q.Count.Replayed,
		IDs: q.IDs, InboxIDs: q.InboxIDs, Duplicates: q.Count.Duplicates, Forgotten: q.Count.Forgotten, Done: q.Count.Done,
	}
	if q.Overlay != nil {
		s.add(queueStatsOf(q.Overlay))
	}
	return s
}

// add adds the overlay of a queue, which has its transient messages.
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

// sumOf returns the figures of a queue with shards, as QueueStats.Shards describes them.
func sumOf(name string, shards []QueueStats) QueueStats {
	whole := QueueStats{Name: name, Shards: shards, Paused: true, HeldUntil: shards[0].HeldUntil}
	sum := reflect.ValueOf(&whole).Elem()
	for i := range shards {
		s, oldest := &shards[i], whole.Oldest
		for f, one := 0, reflect.ValueOf(s).Elem(); f < sum.NumField(); f++ {
			if total := sum.Field(f); total.CanInt() {
				total.SetInt(addCapped(total.Int(), one.Field(f).Int()))
			} else if total.CanUint() {
				total.SetUint(total.Uint() + one.Field(f).Uint())
			}
		}
		whole.Oldest, whole.Paused = max(oldest, s.Oldest), whole.Paused && s.Paused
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
	whole.Leader, whole.Shard, whole.Epoch = 0, 0, 0
	return whole
}

// addCapped adds two numbers that are not negative. Limits may be as high as the type allows.
func addCapped(a, b int64) int64 { return a + min(b, math.MaxInt64-a) }

// ConsumerStats is the state of one subscription, which may be that of a Work.
type ConsumerStats struct {
	ID       string // see Subscription.ID
	Prefetch int    // how many messages it may hold now; 0 while it drains, or while its Work has no handler for this queue
	Unacked  int    // messages that it holds, including those that Next has not returned yet
	Priority int
	Standby  bool // another one is the active consumer, see Queue.SingleActiveConsumer
}

// Consumers returns the subscriptions of a queue in the order in which they came, in a cluster those of all nodes. It
// returns none if there is no such queue. For a queue with Shards it returns those of one shard after the other.
func (b *Broker) Consumers(queue string) []ConsumerStats {
	return convertEach(b.backend.Consumers(queue), func(c *machine.ConsumerStats) ConsumerStats {
		return ConsumerStats{ID: c.ID.String(), Prefetch: c.Prefetch, Unacked: c.Unacked, Priority: c.Priority, Standby: c.Standby}
	})
}
