// Package bourse is an embeddable message broker: RabbitMQ's exchanges, queues, acks and dead letters as a Go library. A durable job queue
// needs only a directory, and no server. Package replicate adds a Raft cluster behind the same API.
//
//	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: "data", Logger: slog.Default()})
//	err = b.Declare(ctx, bourse.JobQueue("mail"))
//	id, err := b.Enqueue(ctx, "mail", bourse.Message{Body: body})
//	err = b.Work(ctx, "mail", send, bourse.WorkOptions{Concurrency: 8})
//
// The manual is in the module's docs directory. docs/concepts.md has a glossary, and docs/from-rabbitmq.md maps AMQP 0-9-1 to this API and
// lists the differences in behaviour.
//
// # Message lifecycle
//
// A publisher sends a [Message] to an [Exchange], which routes an independent copy to each [Queue] with a matching [Binding]. The message
// is ready until a consumer receives it as a [Delivery], then unacked until the consumer settles the delivery. An ack removes it.
//
// A delivery fails if the consumer nacks it, misses the ack deadline or crashes. The message is then requeued at its original position. If
// it is rejected, or fails more often than Queue.MaxRetries allows, it becomes a dead letter and moves with its history to a dead-letter
// exchange or queue, by default [ParkingQueue].
//
// # Guarantees
//
//   - Durability: Publish returns nil only after the message is fsynced in every queue that it was routed to.
//   - At-least-once delivery: a message is delivered until it is acked, dead-lettered, cancelled, purged or deleted with its queue. Every
//     redelivery has a cause, and shows in Delivery.Deliveries and Failures. Consumers must tolerate redeliveries, and can recognise them
//     by Message.ID.
//   - Competing consumers: a queue delivers a message to one consumer at a time.
//   - Ordering: within a queue and priority, first deliveries are in the order of the confirms. Messages with the same Message.GroupID are
//     delivered one at a time, and keep their order across failures.
//   - Crashes: a message is durable before a consumer sees it, and the delivery is logged before the handler runs. A poison message that
//     kills the process is therefore dead-lettered after MaxRetries+1 deliveries. A crash just after an ack can cause a redelivery, unless
//     you use [Delivery.AckSync].
//   - Deduplication: a queue with [Dedup] stores each Message.ID once, even across crashes. An [Inbox] lets consumers skip messages that
//     they have already processed.
//
// Not guaranteed: exactly-once side effects outside the broker, ordering across queues or consumers, and the absence of a message whose
// publish returned ErrUnknownOutcome.
//
// # Overview of the API
//
//   - Topology: [Broker.Declare] creates queues, exchanges, bindings and schedules, and [Broker.Reconcile] also updates them.
//   - Publishing: [Broker.Enqueue], [Broker.Publish], [Broker.PublishAsync] and [Broker.PublishAtomic]. A [Schedule] publishes by a cron
//     expression or at a fixed interval.
//   - Consuming: [Broker.Work] and [Broker.WorkQueues] run a worker pool, and [Broker.Subscribe] leaves the loop to you.
//   - Typed jobs: [Kind], [Mux] and [Middleware]. [Broker.Status] looks a job up by ID, and [Broker.Abort] stops it.
//   - Limits and scaling: Queue.MaxMessages, [Overflow], [Rate], Options.MemoryLimit and Queue.Shards.
//   - Inspection: [Broker.Browse] lists messages without consuming them. [Broker.Cancel], [Broker.Promote], [Broker.Edit] and
//     [Broker.SetPriority] act on a listed message, and [Broker.Replay] retries dead letters.
//   - Operations: [Broker.Stats], [Broker.Activity], [Broker.Health], [Broker.Backup] and [Repair].
//
// # Errors
//
// A refused call changes nothing, and its error matches a sentinel such as [ErrUnroutable] or [ErrNotFound]. [*InvalidError],
// [*PreconditionError], [*RejectedError] and [*BatchError] carry details; with the last two, part of the publish may have succeeded.
//
// Every call that writes to the log can also return [ErrClosed], [ErrStorage], [ErrUnknownOutcome], the error of its context and, in a
// cluster, [ErrNoQuorum] or [ErrNotLeader]. The following errors do not mean that the call was wrong:
//
//   - [ErrUnknownOutcome]: the call may or may not have taken effect. Retry a publish with the same Message.ID.
//   - [ErrNoQuorum]: the node cannot reach a majority of its cluster. Retry later.
//   - [ErrMemoryFull]: the backlog stayed at Options.MemoryLimit until the context ended. Retry when consumers have caught up.
//   - [ErrDiskFull]: free space is below Options.MinFreeDisk. Publishes fail until there is space; deliveries and acks continue.
//   - [ErrStorage]: after a failed write or fsync the state of the disk is unknown. Close and reopen the broker.
//
// # Several processes
//
// Package remote returns a Broker whose queues are in another process: one that shares its directory, or a server on another host.
//
// # Testing
//
// A broker without Options.Dir runs in memory. In a testing/synctest bubble it uses the bubble's fake time, and synctest.Wait returns when
// the broker is idle. Elsewhere, control time with a [TestClock]. Package boursetest provides a test broker, runs its jobs and checks what
// was published.
package bourse
