package bourse

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// Queue holds messages until they are acked. The zero value of every field is its default.
type Queue struct {
	Name string
	// Priorities is the number of priority levels, 1 (default) to MaxPriorities. A message of priority p waits at level
	// min(p, Priorities-1). The highest level is delivered first.
	Priorities int
	// Fairness gives lower levels a share of the deliveries. Default: strict priority.
	Fairness Fairness
	// BumpOnRedelivery raises a message by one level, up to the highest, with each failure that it survives. At the new
	// level it waits at its place by arrival. Message.Priority, which a dead-letter queue uses, stays as it was.
	BumpOnRedelivery bool
	// MaxMessages limits how many messages wait here: those that are ready, delayed, or dead and not yet in their
	// dead-letter queues. Unacked messages do not count, and may return even if the queue is at its limit. Default: no
	// limit.
	MaxMessages int64
	// MaxBytes limits the same messages by their size in the log before compression: body, headers, names, and up to
	// sixty bytes for each message. A message that is larger than the limit by itself is refused. A duplicate may
	// replace a smaller message, see Dedup. Default: no limit.
	MaxBytes int64
	// Overflow says what happens to a publish for which there is no room. Default RejectPublish.
	Overflow Overflow
	// MaxRetries is how many failures a message survives; after one more it is dead. Default DefaultRetries. NoRetry
	// and NoLimit are special values.
	MaxRetries int
	// Retry is the pause before a failed message is ready again. Default: no pause, so a message uses up its MaxRetries
	// within moments if something that its handler needs is down. DefaultBackoff survives an outage of half an hour,
	// and Backoff{Min: time.Second, Max: time.Hour} one of nine hours.
	Retry Backoff
	// AckDeadline is how long a consumer may keep a delivery unacked. After that the delivery counts as a failure and
	// the message returns to the queue. Messages that were prefetched and not yet taken by the consumer return earlier,
	// and without a failure, see Subscription. Default DefaultDeadline, at most MaxAckDeadline.
	AckDeadline time.Duration
	// TTL is how long a message may wait here, at most MaxDelay, see Message.TTL. 0 means no limit; NoWait means not at
	// all. Expired messages go where DeadLetter says if it has an Exchange or a RoutingKey; else they are dropped and
	// counted.
	TTL time.Duration
	// GroupConcurrency is how many messages of one Message.GroupID may be unacked, or in the pause after a failure, at
	// the same time: 1 (default) to MaxGroupConcurrency, or NoLimit. With more than one, a group's messages are started
	// in order. With NoLimit the groups only take turns.
	GroupConcurrency int
	// SingleActiveConsumer delivers to one subscription at a time: the first one that came, until it ends. Then the
	// next is, of those that exist, the one with the highest SubscribeOptions.Priority, and among equals the one that
	// came first. It gets nothing before all that its predecessor held is back in its place. A later subscription never
	// replaces the active one, whatever its priority.
	//
	// Each change of the active consumer has a new epoch, see Delivery.Epoch. Get is refused. This field cannot be
	// changed after the queue is declared.
	SingleActiveConsumer bool
	// Rate limits how fast messages are delivered. Default: no limit.
	Rate Rate
	// DeadLetter says where dead messages go. Default: to ParkingQueue.
	DeadLetter DeadLetter
	// Dedup says which publishes are duplicates. Default: none are.
	Dedup Dedup
	// Transient keeps the messages of the queue in memory only, and a confirm means that the message is there. The log
	// gets a few bytes when the queue is declared, bound or deleted, and is not synced for them. When the broker is
	// closed or its process ends the queue is gone, with its messages, its declaration and its bindings. A cluster takes
	// a transient queue only with AutoDelete or Exclusive, which then say when it ends, and replicates it like any other.
	Transient bool
	// Inbox is how long the queue remembers the messages that consumers ended with Inbox.Done. Default: it has no
	// inbox.
	Inbox InboxMemory
	// Expires deletes the queue, as Delete does, after it was unused for this time, at most MaxDelay. Default: never.
	//
	// The queue is in use while it has a subscription. A Get, a Declare of the queue and an Update that changes it
	// restart the time. A publish does not, and neither does an unacked delivery from Get. The time goes on while no
	// broker is open. If subscriptions ended with a crash, the time starts when a broker is opened again.
	Expires time.Duration
	// AutoDelete deletes the queue, as Delete does, when its last subscription ends, which may be that of a Work.
	// Before its first subscription the queue stays. What the last subscription held is deleted too, so the queue must
	// be Transient. The queue is gone when Subscription.Close returns. A Get is not a subscription.
	AutoDelete bool
	// Exclusive reserves the queue for the Broker that declares it. Another Broker on the same Engine gets ErrLocked
	// when it consumes from the queue or inspects, declares, checks, binds, changes, purges, pauses or deletes it. Any
	// Broker may publish to it.
	//
	// The queue is deleted when its Broker is closed or its process ends, so it must be Transient. In a cluster it is
	// deleted when the session of its node ends, so also when that has reached no majority for about half of its lease.
	Exclusive bool
	// AtomicSet is any name of up to MaxNameBytes. In a cluster, queues with the same AtomicSet share a log, and only such
	// queues can be in one PublishAtomic or AckAndPublish. In a single process it has no effect: all durable queues share
	// a log there. It cannot be changed after the queue is declared.
	AtomicSet string
	// Status makes the queue know its messages by ID, and says how long it remembers how they have ended. See
	// Broker.Status. Default: it does not know them.
	Status StatusMemory
	// Shards makes this queue that many queues behind one name, 1 to MaxShards. In a cluster they go to different Raft
	// groups, whose leaders spread over the nodes. Default 0: an ordinary queue. It cannot be changed after the queue is
	// declared, since keys would move.
	//
	// A message goes to one shard, by the consistent hash of its key. The key is Message.GroupID, or without one
	// Message.ID. So the messages of a group keep their order, also with many handlers and after failures. Dedup and
	// Inbox find a repeated message if it has the same GroupID, or none. There is no order between shards.
	//
	// The name serves wherever that of a queue does, and deliveries and deaths show it. Only Subscribe refuses it: use
	// Work, or subscribe to each ShardName. A Locator must come from Browse, or name the shard. Work treats the shards as
	// WorkQueues does its queues: by default a message stays in its shard until a handler is free.
	//
	// All other fields apply to each shard by itself: limits, Rate, priorities and SingleActiveConsumer too. Transient,
	// Expires and AtomicSet cannot be set, and Name has at most MaxShardedName bytes.
	Shards int
}

func (q Queue) settings() machine.Settings {
	return machine.Settings{
		Name: q.Name, Priorities: q.Priorities, Fairness: machine.Fairness(q.Fairness), BumpOnRedelivery: q.BumpOnRedelivery,
		MaxMessages: q.MaxMessages, MaxBytes: q.MaxBytes, Overflow: machine.Overflow(q.Overflow), MaxRetries: q.MaxRetries,
		Retry: machine.Backoff(q.Retry), AckDeadline: q.AckDeadline, TTL: q.TTL, GroupConcurrency: q.GroupConcurrency,
		SingleActiveConsumer: q.SingleActiveConsumer, Rate: machine.Rate(q.Rate), DeadLetter: machine.DeadLetter(q.DeadLetter),
		Dedup: machine.Dedup{
			Window: q.Dedup.Window, UntilDone: q.Dedup.UntilDone, OnDuplicate: machine.DuplicateAction(q.Dedup.OnDuplicate),
			MaxIDs: q.Dedup.MaxIDs,
		},
		Transient: q.Transient, Inbox: machine.InboxMemory(q.Inbox), Expires: q.Expires, AutoDelete: q.AutoDelete, Exclusive: q.Exclusive,
		AtomicSet: q.AtomicSet, Status: machine.StatusMemory(q.Status), Shards: q.Shards,
	}
}

// Overflow says what happens to a publish when a queue has reached MaxMessages or MaxBytes.
type Overflow uint8

const (
	// RejectPublish refuses the new message with ErrQueueFull.
	RejectPublish Overflow = iota
	// DropHead evicts messages until the new one fits: first the oldest message of the lowest level, then the next.
	// They die with ReasonMaxLength. The new message itself is evicted if it is alone in the lowest level.
	DropHead
	// DeadLetterHead is DropHead with the promise that evicted messages are dead-lettered and never dropped. A queue
	// can have it only if its DeadLetter has an Exchange or a RoutingKey.
	DeadLetterHead
	// Block makes publishers wait for room, in the order in which they came. Publish waits until its context ends, and
	// the Confirm of PublishAsync until there is room.
	Block
)

func (o Overflow) String() string { return machine.Overflow(o).String() }

// Rate limits how fast a queue delivers messages, over all subscriptions and Get together. The zero value is no limit.
// In any period w, in whole nanoseconds, there are at most
//
//	Burst + w*Deliveries/Per
//
// deliveries, rounded down. A queue that always has messages, and consumers with room, reaches that number. If there
// was nothing to deliver for a while, up to Burst deliveries are made up for at once. A redelivery counts again. A
// message counts when it is sent to the subscription, which with prefetch is before the consumer asks for it.
//
// A rate only delays deliveries: it does not change which message goes next, or to which consumer. While it holds
// messages back Get returns ErrHeldBack, and a message with the TTL NoWait expires. The limit also holds over a
// restart. If the wall clock is set back between two runs there are no extra deliveries, but the queue waits that much
// longer.
type Rate struct {
	Deliveries int           // 1 to MaxRate; 0: no limit
	Per        time.Duration // 1ns to MaxDelay; default one second
	// Burst is how many deliveries can be made at once after a time without any: 1 to MaxRate, and no more than Per and
	// Deliveries allow within MaxDelay. Default Deliveries; 1 spaces them evenly.
	Burst int
}

// MaxRate is the maximum of Rate.Deliveries and Rate.Burst.
const MaxRate = 1_000_000_000

// Dedup says which publishes a queue treats as duplicates: those with a Message.ID that it remembers. The zero value
// remembers nothing.
//
// A message without an ID is new, and the ID that the broker generates for it is remembered too. So after ErrUnknownOutcome
// Enqueue can be repeated with the ID that it has returned.
//
// The publisher of a duplicate gets no error, because the queue has the message, or had it. A duplicate takes no room,
// and is counted in QueueStats.Duplicates. If a publish is routed to several queues each of them decides independently.
// An ID is remembered in the same commit as its message. So a refused publish leaves nothing behind, and the memory is
// the same after a restart and on every replica. IDs are compared by the first 128 bits of their SHA-256.
//
// Dead letters, and messages that return from where they died, are neither compared nor remembered, so no dead message
// is lost as a duplicate.
//
// A delivered message has an ID, so publishing it again with Publish is a duplicate, which is not stored. Set its ID to
// "" to make it a new message. Delivery.AckAndPublish needs no such care for the message that it acks: the queue that
// the delivery came from, and the queues where the message died before, take it whatever they remember, and remember it
// anew. Any other queue that remembers the ID treats it as a duplicate, also if the message returns there by way of a
// third queue.
type Dedup struct {
	// Window is how long an ID is remembered after the queue has taken its message, at most MaxDedupWindow. Duplicates
	// do not prolong it. It does not matter what happens to the message: it may be acked, dead or purged.
	Window time.Duration
	// UntilDone remembers an ID as long as its message is in the queue and not dead: while it is ready, delayed or
	// unacked, however often it comes back. When the message is acked, dies, expires or is removed in any other way,
	// the next one with this ID is new. UntilDone cannot be combined with Window.
	UntilDone bool
	// OnDuplicate says what a duplicate does to the message that it repeats, while that is ready or delayed. An unacked
	// message never changes, because its consumer may already have read it.
	OnDuplicate DuplicateAction
	// MaxIDs limits the number of remembered IDs: default DefaultDedupIDs, at most MaxDedupIDs. Each takes about 150
	// bytes of memory. Above it the oldest generated ID is forgotten early, or the oldest of yours if there is none, and
	// counted in QueueStats.Forgotten. Refusing new messages instead would stop a busy queue for a whole Window.
	MaxIDs int
}

// Limits of a Dedup.
const (
	MaxDedupWindow  = 7 * 24 * time.Hour
	MaxDedupIDs     = 1 << 24 // of Dedup.MaxIDs
	DefaultDedupIDs = 1 << 20
)

// DuplicateAction is what a duplicate does to the waiting message that it repeats.
type DuplicateAction uint8

const (
	IgnoreDuplicate DuplicateAction = iota // the waiting message stays as it is
	// ReplaceWaiting replaces the content of the waiting message: consumers will see the body, headers and keys of the
	// later publish. Its level, arrival time, TTL, delay and counts stay.
	ReplaceWaiting
	// BumpWaiting raises the waiting message to the level of the duplicate, if that is higher, at its place by arrival.
	// Consumers will see the content of the first publish.
	BumpWaiting
)

func (a DuplicateAction) String() string { return machine.DuplicateAction(a).String() }

// Purge removes all ready and delayed messages of a queue for good, and returns how many there were. Unacked messages
// stay. Purge returns when that is durable. Each shard of Queue.Shards is purged in a step of its own: after
// ErrUnknownOutcome some may be purged and others not.
func (b *Broker) Purge(ctx context.Context, queue string) (int, error) {
	n, err := b.backend.Purge(ctx, queue)
	if err != nil {
		return 0, errorf("purge %.255q: %w", queue, err)
	}
	return n, nil
}

// Pause stops the deliveries of a queue to subscriptions and to Get, which returns ErrHeldBack. Publishing goes on.
// Unacked deliveries can be settled and keep their deadlines, and messages still expire. Pause returns when that is
// durable. The queue stays paused, also over restarts, until Resume. Pausing a paused queue changes nothing. Errors:
// ErrNotFound, ErrClosed.
//
// Each shard of Queue.Shards is paused in a step of its own: after ErrUnknownOutcome some may be paused and others not.
func (b *Broker) Pause(ctx context.Context, queue string) error {
	if err := b.backend.Pause(ctx, queue, true); err != nil {
		return errorf("pause %.255q: %w", queue, err)
	}
	return nil
}

// Resume makes a paused queue deliver again, at once. If the queue is not paused it changes nothing. It works on a
// full disk too. Errors are those of Pause.
func (b *Broker) Resume(ctx context.Context, queue string) error {
	if err := b.backend.Pause(ctx, queue, false); err != nil {
		return errorf("resume %.255q: %w", queue, err)
	}
	return nil
}

// Limits of a queue with Shards.
const (
	MaxShards      = 256
	MaxShardedName = 238 // bytes of its name; lower than MaxNameBytes, because the names of its shards are longer
)

// ShardName returns the name of one shard of a queue with Queue.Shards, from 0 to Shards-1: bourse.shard.orders.3 is the
// fourth of orders. A shard is a queue like any other for the calls that consume, look or steer, such as Subscribe, Work
// and Pause. It cannot be declared, updated, bound or deleted by itself. A message that is published to this name goes
// to that shard whatever its key, and is out of order with the others of its key.
func ShardName(queue string, shard int) string { return machine.PartitionName(queue, shard) }

// queueOf is the inverse of Queue.settings.
func queueOf(s machine.Settings) Queue {
	s.Retry.Pauses = slices.Clone(s.Retry.Pauses)
	return Queue{
		Name: s.Name, Priorities: s.Priorities, Fairness: Fairness(s.Fairness), BumpOnRedelivery: s.BumpOnRedelivery,
		MaxMessages: s.MaxMessages, MaxBytes: s.MaxBytes, Overflow: Overflow(s.Overflow), MaxRetries: s.MaxRetries,
		Retry: Backoff(s.Retry), AckDeadline: s.AckDeadline, TTL: s.TTL, GroupConcurrency: s.GroupConcurrency,
		SingleActiveConsumer: s.SingleActiveConsumer, Rate: Rate(s.Rate), DeadLetter: DeadLetter(s.DeadLetter),
		Dedup: Dedup{
			Window: s.Dedup.Window, UntilDone: s.Dedup.UntilDone, OnDuplicate: DuplicateAction(s.Dedup.OnDuplicate),
			MaxIDs: s.Dedup.MaxIDs,
		},
		Transient: s.Transient, Inbox: InboxMemory(s.Inbox), Expires: s.Expires, AutoDelete: s.AutoDelete, Exclusive: s.Exclusive,
		AtomicSet: s.AtomicSet, Status: StatusMemory(s.Status), Shards: s.Shards,
	}
}
