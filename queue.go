package bourse

// This file has the declaration of a queue with its settings, and the calls that act on a whole queue. The queue itself is the type Queue
// in internal/machine/queue.go. Beside that file, publish.go adds a message, deliver.go assigns it to a consumer, and ack.go ends its
// delivery. internal/model/queuesettings.go validates and encodes the settings.

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Queue declares a queue, which stores messages until they are acked. The zero value of each field selects its default. For background
// jobs, start from JobQueue.
//
// Only Name is required. Most programs need no more than five other fields:
//
//   - Retry is the backoff after a failure. Without one, a failed message is retried at once.
//   - MaxRetries is how often a message is retried before it becomes a dead letter.
//   - DeadLetter is where dead letters go.
//   - AckDeadline is how long a consumer may take for a message.
//   - MaxMessages limits the backlog.
type Queue struct {
	Name string

	// --- Priorities ---

	// Priorities is the number of priority levels, from 1 (the default) to MaxPriorities. A message with priority p waits at level min(p,
	// Priorities-1). The highest level is delivered first.
	Priorities int
	// Fairness gives lower levels a share of the deliveries. The default is strict priority.
	Fairness Fairness
	// BumpOnRedelivery raises a message by one level, up to the highest, with each retry. It is ordered by arrival within the new level.
	// Message.Priority, which a dead-letter queue uses, does not change.
	BumpOnRedelivery bool

	// --- Length limits ---

	// MaxMessages limits the queue length: the number of ready, delayed and dying messages. Unacked messages do not count, and can be
	// requeued even if the queue is full. Nor do suspended jobs of package durable. The default is no limit.
	MaxMessages int64
	// MaxBytes limits the same messages by uncompressed size: body, headers, names and up to 60 bytes of overhead each. A message that
	// alone exceeds the limit is refused. A duplicate may replace a smaller message; see Dedup. The default is no limit.
	MaxBytes int64
	// Overflow determines what happens to a publish when the queue is full. The default is RejectPublish.
	Overflow Overflow

	// --- Retries and time limits ---

	// MaxRetries is the retry limit: failure number MaxRetries+1 dead-letters the message. The default is DefaultRetries. See also NoRetry
	// and NoLimit.
	MaxRetries int
	// MaxCrashes dead-letters a message that keeps ending its process, as by log.Fatal or by running out of memory. A crash is a delivery
	// that ends with the loss of its Go consumer. After two in a row the message is a suspect: a process starts one suspect at a time,
	// and with a Retry backoff each waits about 30 seconds, 5 minutes, an hour and then 8 hours, at most half of its remaining TTL.
	//
	// The message dies at crash number MaxCrashes, or at the first later one in which it was the only suspect of its process, apart from
	// those that had been running a hundred times as long. It is parked even with DeadLetter.Discard, and never dies of crashes if its
	// MaxRetries is NoLimit. The value is 3 to 255, and 6 in a JobQueue. With the default, or with NoLimit, only MaxRetries ends such a
	// message. The comment of JobQueue says when suspects start.
	MaxCrashes int
	// Retry is the backoff before each retry. The default is none, so even a short outage of a handler's dependency uses up MaxRetries.
	// Options.Logger then gets one warning for the queue. DefaultBackoff outlasts an outage of half an hour, and the backoff of JobQueue
	// an outage of three days.
	Retry Backoff
	// AckDeadline, also known as the visibility timeout, is how long a delivery may stay unacked before it counts as a failure and is
	// requeued. The default is DefaultDeadline and the maximum MaxAckDeadline. For prefetched messages, see Subscription.
	AckDeadline time.Duration
	// TTL limits how long any message may wait in the queue, like Message.TTL: 0 (no limit) to MaxDelay, or NoWait. Expired messages are
	// dead-lettered if DeadLetter has an Exchange or RoutingKey, and otherwise dropped and counted. A job of package durable does not
	// expire once it has started.
	TTL time.Duration

	// --- Order and pace of deliveries ---

	// GroupConcurrency is how many messages of one Message.GroupID may be unacked or in backoff at once: 1 (the default) to
	// MaxGroupConcurrency, or NoLimit. Above 1, a group's messages still start in order. With NoLimit, groups are only served round-robin.
	GroupConcurrency int
	// SingleActiveConsumer delivers to one subscription at a time and keeps the others on standby. The first subscription stays active
	// until it ends, even if one with a higher priority joins. Its successor is the one with the highest SubscribeOptions.Priority, then
	// the oldest, and receives nothing until all unacked messages of the first are requeued. Only in the quorum queue of an AMQP client
	// is an AMQP consumer replaced by another of a higher priority, as in RabbitMQ.
	//
	// Each active consumer has a new Delivery.Epoch. Get is refused, unless AllowGet is set. This setting cannot be updated.
	SingleActiveConsumer bool
	// Rate limits the delivery rate. The default is no limit.
	Rate Rate

	// --- Dead letters, duplicates and durability ---

	// DeadLetter determines where dead letters go. The default is ParkingQueue.
	DeadLetter DeadLetter
	// Dedup enables deduplication by Message.ID. It is off by default.
	Dedup Dedup
	// Transient keeps the queue's messages in memory only, so a confirm does not imply durability. Declaring, binding or deleting the queue
	// writes a few bytes to the log, without an fsync. The queue, its messages and its bindings are gone when the broker closes or crashes.
	// A cluster instead requires AutoDelete or Exclusive to end the queue, and replicates and fsyncs it like any other; but see Exclusive.
	Transient bool
	// Inbox enables Broker.InboxContext for idempotent consumers. It is off by default.
	Inbox InboxMemory

	// --- Lifetime of the queue ---

	// Expires deletes the queue, as Delete does, after it has been unused for this long, at most MaxDelay. The default is never.
	//
	// A queue is in use while it has a subscription. Get, Declare and an Update that changes the queue restart the timer; publishes and
	// unacked deliveries from Get do not. Downtime counts, but if a crash ended the subscriptions the timer starts at recovery.
	//
	// Messages that were due to be dead-lettered before the queue expired are dead-lettered first, also after downtime. If a dead letter
	// or a run of a schedule is late, as after downtime, it restarts the timer of each queue that it may reach and that had not expired
	// when it was due. Deleting a queue that still has messages logs a warning.
	Expires time.Duration
	// AutoDelete deletes the queue, as Delete does, when its last subscription ends, before Subscription.Close returns. Work counts as a
	// subscription and Get does not, and a queue that never had one stays. It must be Transient, as unacked messages are deleted too.
	// The deletion waits up to 2 seconds for dead letters to reach the DeadLetter target, as it does with DeleteOnCancel.
	AutoDelete bool
	// Exclusive reserves the queue for the Broker that declares it. Other brokers on the same Engine may publish to it, but get ErrLocked
	// if they consume, inspect, declare, check, bind, change, purge, pause or delete it.
	//
	// The queue must be Transient, and is deleted when its Broker closes or crashes. In a cluster it is deleted when its node's session
	// ends, which also happens after about half a lease without a quorum. In memory it is also deleted if it is beyond its share of
	// Options.MemoryLimit and its consumer settles nothing for 3 seconds. The error of the subscription then matches ErrMemoryFull too.
	//
	// With Config.FastTransient of package replicate, the queue lives in the memory of its node, whatever its Replicas, and AtomicSet joins
	// it only with that node's other exclusive queues. It is also deleted if it would miss a confirmed message.
	Exclusive bool

	// --- Transactions ---

	// AtomicSet is an arbitrary name of up to MaxNameBytes. In a cluster, queues with the same AtomicSet share a log, which PublishAtomic
	// and AckAndPublish require. It has no effect in a single process, where all durable queues share one log. It cannot be updated.
	AtomicSet string

	// --- Records of jobs ---

	// Status indexes the queue's messages by ID and retains their outcomes, for Broker.Status. It is off by default.
	Status StatusMemory
	// History keeps the attempts of each job, and the finished jobs, for Broker.Job and Broker.Jobs. It is off by default.
	History History

	// --- Sharding ---

	// Shards partitions the queue into 1 to MaxShards queues behind one name. In a cluster they go to different Raft groups, whose leaders
	// are spread over the nodes. The default, 0, is an ordinary queue. It cannot be updated, because keys would move.
	//
	// A message is assigned to a shard by a consistent hash of its GroupID, or of its ID if it has none. A group therefore stays in order,
	// but there is no order across shards. Dedup and Inbox recognise a duplicate only if it has the same GroupID, or both have none.
	//
	// The queue's name works in all calls except Subscribe, and appears in deliveries and deaths. Use Work, which serves the shards as
	// WorkQueues serves queues, or subscribe to each ShardName. A Locator must come from Browse or name the shard.
	//
	// All other settings apply per shard, including limits, Rate, Concurrency, priorities and SingleActiveConsumer. Transient, Expires and
	// AtomicSet are not allowed, and Name is limited to MaxShardedName bytes.
	Shards int

	// --- Limits on running jobs and on message groups ---

	// Concurrency limits the number of unacked messages, across all subscriptions, Get calls, processes and nodes: 0 (no limit) to
	// 2,147,483,647. Prefetched messages count. A message stops counting when it is settled, misses its ack deadline or is cancelled, even
	// if its handler is still running. While the limit is reached, Get returns ErrHeldBack and messages with a TTL of NoWait expire.
	Concurrency int
	// GroupRate gives each Message.GroupID a rate limit of its own, in addition to Rate. A group at its limit holds up no other, and
	// messages without a GroupID are not limited. The default is no limit.
	//
	// A group's bucket takes about 130 bytes plus its name until it is full again, even if the group has no messages. Changing GroupRate
	// refills all buckets.
	GroupRate Rate
	// GroupMaxMessages limits the backlog of each Message.GroupID, so that one tenant cannot fill the queue. The backlog is the group's
	// ready and delayed messages, including those in a backoff; see GroupStats. 0, the default, is no limit. Messages without a GroupID are
	// not limited. The limit holds in a Transient queue too, and Message.Transient does not evade it. Lowering it drops nothing.
	//
	// A publish to a full group is refused with ErrGroupFull, whatever Overflow is: it does not wait, evicts nothing, and leaves no dead
	// letter. A duplicate needs no room. A transaction is refused as a whole. A schedule retries its run until there is room. A flow or
	// batch is refused if the group of a step is full when the step is submitted. That is checked once for up to 4,096 steps, which may
	// take the group above its limit.
	//
	// A job can always continue in its own queue and group with AckAndPublish, and with flow.Add. An Enqueue from a handler is an ordinary
	// publish: if the job then fails with ErrGroupFull, it blocks its group during its backoff, unless BackoffFreesGroup is set.
	//
	// Messages that the broker has already accepted are never refused, and may take a group above its limit: retries, requeues, released
	// steps, dead letters, replayed messages, and the due messages of a Delayed exchange.
	GroupMaxMessages int64
	// BackoffFreesGroup stops counting a message against GroupConcurrency while it is in backoff or was released with a delay, so that
	// failing jobs do not block the healthy ones of their group. Later messages then overtake it, and it goes to the front of its group
	// when its delay is over. An update does not affect the delays that have begun.
	BackoffFreesGroup bool

	// --- Replication ---

	// Replicas is the minimum number of cluster nodes that store the queue: 1, 3 or 5. 0 selects the cluster's default, which
	// ClusterStats.Replicas shows. Unless it is configured, that default follows from replicate.Config.Expect: every node below 3, then 3,
	// and 5 from 5 on. A cluster with fixed members stores every queue on every node.
	//
	// Declare and Update return when the queue has that many replicas, and refuse more than the cluster has nodes. A queue may have more,
	// since queues share Raft groups. With 1, the loss of a disk loses the queue's messages. A single process accepts the setting and
	// stores one copy, so that tests can use the declarations of production.
	Replicas int

	// --- Compatibility with RabbitMQ ---

	// DeleteOnCancel is AutoDelete for a durable queue: it is deleted, with all its messages, when its last consumer leaves by
	// Subscription.Cancel. A consumer that ends in any other way, such as by Close, a shutdown or a crash, leaves the queue in place.
	DeleteOnCancel bool
	// AllowGet lets Get bypass the active consumer of a queue with SingleActiveConsumer. Such a delivery has no epoch.
	AllowGet bool
	// StrictLimits makes MaxMessages and MaxBytes work as in RabbitMQ. The queues of AMQP clients have it. It does not go with Block.
	//
	//   - MaxBytes counts only bodies, and dying messages count against neither limit.
	//   - DropHead and DeadLetterHead also evict after a requeue or an Update.
	//   - Messages from before the queue had any strict limit have bodies of unknown size. They count as empty if the queue evicts, and
	//     otherwise with their headers and names.
	//   - An update that gives the queue of an AMQP client a MaxBytes with DropHead or DeadLetterHead implies this setting.
	//   - A message that alone exceeds MaxBytes is treated like any other. So DropHead evicts the whole backlog and then that message,
	//     unless a consumer takes it at once.
	StrictLimits bool
	// ZeroMessages and ZeroBytes stand for a MaxMessages and a MaxBytes of zero, and need StrictLimits. With DropHead, the queue then
	// delivers a message only if a consumer has room for it. With RejectPublish, it refuses the message even then.
	ZeroMessages, ZeroBytes bool
	// DeadLetterRefused dead-letters each message that RejectPublish refuses, with ReasonMaxLength, if DeadLetter has a target. The
	// publisher still gets ErrQueueFull. A refused transaction leaves no dead letters. It needs StrictLimits.
	DeadLetterRefused bool
	// QuorumPriorities gives the queue the two levels of a quorum queue in RabbitMQ 4.2: priorities from 5 up are high, and the others
	// normal. Every third delivery goes to a normal message if that has waited longer, and requeued messages come first unless
	// Retry.AtTail is set. Redeliveries do not count. Priorities is then 2, and Fairness must not be set.
	//
	// A queue with a Note and StrictLimits or QuorumPriorities also matches a declaration without the two, and Reconcile keeps them.
	// Update switches them off.
	QuorumPriorities bool
	// Note is text of up to MaxNoteBytes that is stored when the queue is created, such as who declared it and how. It is never compared,
	// and Update and Reconcile keep it. It has no effect, except for the JSON with which package amqp marks the queues of its clients.
	Note string
	// TTLGeneration lets an Update apply a changed TTL only to the messages that arrive afterwards, while the others keep the TTL that they
	// had. For that, give it a new value from 1 to 2,147,483,647. A policy of a definitions file changes a TTL in this way, as in RabbitMQ.
	TTLGeneration int
}

// JobQueue returns the declaration of a queue for background jobs. A plain Queue retries a failed message at once, as RabbitMQ does, so a
// short outage of a database uses up all its retries. A JobQueue retries for days:
//
//   - Retry is an exponential backoff with 20% jitter. It starts at 1 second, doubles with each failure, and stops growing at 24 hours.
//     The first ten retries take about 17 minutes.
//   - MaxRetries is DefaultRetries, 20. The last retry comes after about 4.5 days, and never sooner than 3.5.
//   - MaxCrashes is 6, so a job that keeps ending its process is dead-lettered after about nine hours.
//   - History keeps finished jobs with their arguments for 7 days, within 64 MiB. NoHistory switches that off. A Transient queue has none.
//
// All other fields have the defaults of Queue:
//
//   - The queue is durable, and has no length limit and no TTL, so no job is dropped.
//   - A job that is rejected or has used up its retries moves to ParkingQueue, and stays there until you Replay or Cancel it.
//   - A job that runs for longer than DefaultDeadline, 30 minutes, fails and is retried. See WorkOptions.AutoExtend for longer jobs.
//   - Dedup and Status are off, since they take memory for each job.
//
// Change any field of the result before you pass it to Declare or Reconcile. A job in backoff holds up the later jobs of its
// Message.GroupID, so with message groups consider fewer retries or BackoffFreesGroup.
//
// A release may add settings to JobQueue, and existing queues stay as they are. For such a setting, zero and the value in JobQueue match
// any value in Declare and CheckContext, and change nothing in Reconcile. "Off" has a value of its own, and Update sets any value. If
// the server or a member of the cluster is too old for the setting, the queue goes without it. Declare and Reconcile log a warning for
// a queue that has neither History nor MaxCrashes.
//
// # When suspects start
//
// A crash does not show which of the running jobs has caused it. So in any queue with MaxCrashes, a process starts its suspects one at a
// time. Each Broker, and each client of package remote, counts as one process.
//
// A long job must not hold up the next suspect forever. That waits for at most 100 ms after two crashes, and ten times as long after each
// further crash, up to a day. The count is that of the running or of the waiting suspect, whichever is lower. Each time that this wait
// passes without a crash, twice as many suspects may run.
//
// The release itself may be what crashes. So with a backoff, a process starts suspects only from 30 seconds after its first consumer. A
// worker that has had to leave suspects waiting, and has closed its broker within a minute, starts them at once in its next run.
//
// Without a backoff a suspect keeps its place, and the messages that were prefetched behind it wait too. Their ack deadlines begin again
// when it starts. So it waits at most 10 seconds for each suspect before it, unless one of the two is in its last three attempts or about
// to reach MaxCrashes. If the wait then exceeds 2 minutes, other messages pass it, except those of its message group.
func JobQueue(name string) Queue {
	// Declare compares these two values, so changing them would stop programs from starting. New ones go into model.QueueSettings.
	q := Queue{Name: name, MaxRetries: DefaultRetries, Retry: Backoff{Min: time.Second, Max: 24 * time.Hour, Jitter: 0.2}}
	return queueOf(q.settings().ForJobs())
}

// Overflow is the policy for a publish to a queue that has reached MaxMessages or MaxBytes.
type Overflow uint8

const (
	// RejectPublish refuses the new message with ErrQueueFull.
	RejectPublish Overflow = iota
	// DropHead evicts messages with ReasonMaxLength until the new one fits, starting with the oldest of the lowest priority level. The new
	// message is itself evicted if it is alone in the lowest level. A job of package durable is not evicted once it has started.
	DropHead
	// DeadLetterHead is DropHead, but guarantees that evicted messages are dead-lettered. DeadLetter must have an Exchange or RoutingKey.
	DeadLetterHead
	// Block applies backpressure: publishes wait for room in FIFO order. Publish gives up when its context ends, while the Confirm of
	// PublishAsync stays pending until there is room.
	//
	// A handler does not wait for room that only its own Work can make: what it publishes with its context then exceeds the limit. So
	// does AckAndPublish to the delivery's own queue.
	Block
)

func (o Overflow) String() string { return model.Overflow(o).String() }

// Rate is a token-bucket rate limit on the deliveries of a queue, across all subscriptions and Get. The zero value is no limit. In any
// period w, measured in whole nanoseconds, the number of deliveries is at most
//
//	floor(Burst + w*Deliveries/Per)
//
// A queue with a backlog and free consumers reaches that number. Redeliveries count too. A message counts when it is sent to a
// subscription, which with prefetch is before the consumer asks for it.
//
// The limit only delays deliveries, and changes neither their order nor their consumer. While it is reached, Get returns ErrHeldBack and
// messages with a TTL of NoWait expire. It holds across restarts: if the wall clock is set back during downtime, the queue waits that much
// longer.
type Rate struct {
	Deliveries int           // deliveries per period: 1 to MaxRate; 0: no limit
	Per        time.Duration // the period: 1ns to MaxDelay; default one second
	// Burst is the number of deliveries that an idle queue may make at once: 1 to MaxRate, and no more than the rate allows within
	// MaxDelay. The default is Deliveries, and 1 spaces deliveries evenly.
	Burst int
}

// MaxRate is the maximum of Rate.Deliveries and Rate.Burst.
const MaxRate = 1_000_000_000

// Dedup configures deduplication: a queue treats a publish as a duplicate if it remembers the Message.ID. The zero value disables it.
// Generated IDs are remembered too, so after ErrUnknownOutcome you can retry Enqueue with the ID that it returned.
//
// A duplicate is confirmed without an error, takes no room, and is counted in QueueStats.Duplicates; Submit reports it. Each queue
// deduplicates independently. An ID is recorded atomically with its message, so a refused publish records nothing, and the IDs survive
// restarts and are replicated. IDs are compared by the first 128 bits of their SHA-256.
//
// A dead letter is never a duplicate, so deduplication never loses one. With UntilDone and UntilStarted, a job that Broker.Replay moves
// back holds its ID again, and stays a dead letter while another job holds it.
//
// Republishing a delivered message is a duplicate unless you clear its ID. The exception is the message that AckAndPublish acks: its
// current queue and the queues where it died accept it and record its ID again. Any other queue that remembers the ID treats it as a
// duplicate, even if it returns there through a third queue.
type Dedup struct {
	// Window is how long an ID is remembered after its message arrived, at most MaxDedupWindow. Duplicates do not extend it, and acking,
	// dead-lettering or purging the message does not shorten it.
	Window time.Duration
	// UntilDone remembers an ID while its message is ready, delayed or unacked, across all retries, which makes jobs unique. The ID is free
	// again when the message is acked, dies, expires or is removed. UntilDone cannot be combined with Window.
	UntilDone bool
	// OnDuplicate determines what a duplicate does to the original while that is ready or delayed. An unacked message never changes,
	// because its consumer may already have read it.
	OnDuplicate DuplicateAction
	// MaxIDs limits the number of remembered IDs, at about 50 bytes of memory each: DefaultDedupIDs by default, at most MaxDedupIDs.
	// Beyond the limit the oldest ID is evicted, generated IDs first, and counted in QueueStats.Forgotten. Refusing new messages instead
	// would stall a busy queue for a whole Window.
	MaxIDs int
	// UntilStarted treats a publish as a duplicate until the original job starts. A publish while the job runs thus causes one more run,
	// which may overlap with the first unless both have the same GroupID. A job counts as started while it is unacked, even in a prefetch,
	// and permanently once it has failed or saved progress. Its retry can therefore run after the second job. A job that is requeued
	// without either, as by Release, has not started. UntilStarted cannot be combined with Window or UntilDone.
	UntilStarted bool
}

// Limits of a Dedup.
const (
	MaxDedupWindow  = 7 * 24 * time.Hour
	MaxDedupIDs     = 1 << 24 // of Dedup.MaxIDs
	DefaultDedupIDs = 1 << 20
)

// DuplicateAction is the effect of a duplicate on the original message, while that is waiting.
type DuplicateAction uint8

const (
	IgnoreDuplicate DuplicateAction = iota // the original is unchanged
	// ReplaceWaiting gives the original the body, headers, keys, MaxRetries and Retry of the duplicate, and clears its Progress. Level,
	// arrival, TTL, delay and counters stay. A job of package durable keeps its signals, and is not replaced once it has started.
	ReplaceWaiting
	// BumpWaiting raises the original to the duplicate's priority level if that is higher, ordered by arrival. It keeps its content.
	BumpWaiting
	// DebounceWaiting is ReplaceWaiting, and also makes the original due when the duplicate would be, by its Delay or DeliverAt. A job with
	// a Delay therefore runs once its duplicates have stopped for that long. A message that was delivered before keeps its backoff.
	DebounceWaiting
)

func (a DuplicateAction) String() string { return model.DuplicateAction(a).String() }

// Limits of a sharded queue.
const (
	MaxShards      = 256
	MaxShardedName = 238 // bytes in its name; below MaxNameBytes to leave room for ShardName
)

// ShardName returns the name of a shard, from 0 to Queue.Shards-1, such as bourse.shard.orders.3. Calls that consume, inspect or control a
// queue, such as Subscribe, Work and Pause, accept this name. A shard cannot be declared, updated, bound or deleted by itself. A message
// that is published to this name bypasses the hash, and is not ordered with other messages of its key.
func ShardName(queue string, shard int) string { return model.ShardName(queue, shard) }

// QueueContext returns the declaration of a queue with its defaults filled in. Use it as the basis for an Update. It waits as
// DeclarationsContext does. Errors: ErrNotFound, and those of DeclarationsContext.
func (b *Broker) QueueContext(ctx context.Context, name string) (Queue, error) {
	t, err := b.askTopology(ctx)
	if err == nil {
		if q, ok := queueIn(t, name); ok {
			return q, nil
		}
		err = ErrNotFound
	}
	return Queue{}, errorf("queue %.255q: %w", name, err)
}

// Pause stops a queue's deliveries until Resume, even across restarts, and returns when that is durable. It is idempotent. Get then returns
// ErrHeldBack. Publishing continues, messages still expire, and unacked deliveries keep their deadlines and can be settled.
//
// Shards are paused separately, so after ErrUnknownOutcome only some of them may be paused. Errors: ErrNotFound or ErrClosed.
func (b *Broker) Pause(ctx context.Context, queue string) error {
	if err := b.backend.Pause(ctx, queue, true); err != nil {
		return errorf("pause %.255q: %w", queue, err)
	}
	return nil
}

// Resume restarts the deliveries of a paused queue immediately. It is idempotent, and works on a full disk. Errors are those of Pause.
func (b *Broker) Resume(ctx context.Context, queue string) error {
	if err := b.backend.Pause(ctx, queue, false); err != nil {
		return errorf("resume %.255q: %w", queue, err)
	}
	return nil
}

// Purge permanently removes all ready and delayed messages of a queue, and returns their number when that is durable. Unacked messages
// stay. Shards are purged separately, so after ErrUnknownOutcome only some of them may be purged.
func (b *Broker) Purge(ctx context.Context, queue string) (int, error) {
	n, err := b.visible(ctx).Purge(ctx, queue)
	if err != nil {
		return 0, errorf("purge %.255q: %w", queue, err)
	}
	return n, nil
}

func queueIn(t *topology.Topology, name string) (Queue, bool) {
	def, ok := t.Named(name)
	if def.IsShard() {
		def.Shards = 0 // a shard is not itself sharded
	}
	return queueOf(def.Settings), ok
}

func (q Queue) settings() model.Settings {
	return model.Settings{
		Name: q.Name, Priorities: q.Priorities, Fairness: model.Fairness(q.Fairness), BumpOnRedelivery: q.BumpOnRedelivery,
		MaxMessages: q.MaxMessages, MaxBytes: q.MaxBytes, Overflow: model.Overflow(q.Overflow), MaxRetries: q.MaxRetries,
		Retry: model.Backoff(q.Retry), AckDeadline: q.AckDeadline, TTL: q.TTL, GroupConcurrency: q.GroupConcurrency,
		SingleActiveConsumer: q.SingleActiveConsumer, Rate: model.Rate(q.Rate), DeadLetter: model.DeadLetter(q.DeadLetter),
		Dedup: model.Dedup{
			Window: q.Dedup.Window, UntilDone: q.Dedup.UntilDone, OnDuplicate: model.DuplicateAction(q.Dedup.OnDuplicate),
			MaxIDs: q.Dedup.MaxIDs, UntilStarted: q.Dedup.UntilStarted,
		},
		MaxCrashes: q.MaxCrashes,
		Transient:  q.Transient, Inbox: model.InboxMemory(q.Inbox), Expires: q.Expires, AutoDelete: q.AutoDelete, Exclusive: q.Exclusive,
		AtomicSet: q.AtomicSet, Status: model.StatusMemory(q.Status), History: model.History(q.History), Shards: q.Shards,
		Concurrency: q.Concurrency, GroupRate: model.Rate(q.GroupRate), BackoffFreesGroup: q.BackoffFreesGroup, Replicas: q.Replicas,
		DeleteOnCancel: q.DeleteOnCancel, AllowGet: q.AllowGet, Note: q.Note, StrictLimits: q.StrictLimits, ZeroMessages: q.ZeroMessages,
		ZeroBytes: q.ZeroBytes, DeadLetterRefused: q.DeadLetterRefused, QuorumPriorities: q.QuorumPriorities,
		GroupMaxMessages: q.GroupMaxMessages, TTLGeneration: q.TTLGeneration,
	}
}

// queueOf is the inverse of Queue.settings.
func queueOf(s model.Settings) Queue {
	s.Retry.Pauses = slices.Clone(s.Retry.Pauses)
	return Queue{
		Name: s.Name, Priorities: s.Priorities, Fairness: Fairness(s.Fairness), BumpOnRedelivery: s.BumpOnRedelivery,
		MaxMessages: s.MaxMessages, MaxBytes: s.MaxBytes, Overflow: Overflow(s.Overflow), MaxRetries: s.MaxRetries,
		Retry: Backoff(s.Retry), AckDeadline: s.AckDeadline, TTL: s.TTL, GroupConcurrency: s.GroupConcurrency,
		SingleActiveConsumer: s.SingleActiveConsumer, Rate: Rate(s.Rate), DeadLetter: DeadLetter(s.DeadLetter),
		Dedup: Dedup{
			Window: s.Dedup.Window, UntilDone: s.Dedup.UntilDone, OnDuplicate: DuplicateAction(s.Dedup.OnDuplicate),
			MaxIDs: s.Dedup.MaxIDs, UntilStarted: s.Dedup.UntilStarted,
		},
		MaxCrashes: s.MaxCrashes,
		Transient:  s.Transient, Inbox: InboxMemory(s.Inbox), Expires: s.Expires, AutoDelete: s.AutoDelete, Exclusive: s.Exclusive,
		AtomicSet: s.AtomicSet, Status: StatusMemory(s.Status), History: History(s.History), Shards: s.Shards,
		Concurrency: s.Concurrency, GroupRate: Rate(s.GroupRate), BackoffFreesGroup: s.BackoffFreesGroup, Replicas: s.Replicas,
		DeleteOnCancel: s.DeleteOnCancel, AllowGet: s.AllowGet, Note: s.Note, StrictLimits: s.StrictLimits, ZeroMessages: s.ZeroMessages,
		ZeroBytes: s.ZeroBytes, DeadLetterRefused: s.DeadLetterRefused, QuorumPriorities: s.QuorumPriorities,
		GroupMaxMessages: s.GroupMaxMessages, TTLGeneration: s.TTLGeneration,
	}
}
