// Package bourse is an embeddable message broker and job queue: RabbitMQ's exchanges, queues, acks and dead letters as a Go library. It
// needs only a directory, and no server.
//
// # Start here
//
// [NewBroker] opens a broker, and [Broker.Declare] creates its queues. [Broker.Publish] stores a message, [Broker.Subscribe] receives it,
// and [Delivery.Ack] removes it:
//
//	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: "data"})
//	defer b.Shutdown(context.Background())
//
//	err = b.Declare(ctx, bourse.Queue{Name: "orders", Retry: bourse.DefaultBackoff})
//	err = b.Publish(ctx, bourse.Message{RoutingKey: "orders", Body: body})
//
//	sub, err := b.Subscribe(ctx, "orders", bourse.SubscribeOptions{})
//	d, err := sub.Next(ctx)
//	err = d.Ack()
//
// After [Delivery.Nack] the message is retried, and after too many failures it becomes a dead letter. An [Exchange] routes one message to
// several queues.
//
// # Jobs
//
// A job is a message. [JobQueue] has the settings that suit jobs, [Broker.Reconcile] is a Declare that also applies changed settings,
// [Broker.Enqueue] publishes to one queue, and [Broker.Work] subscribes and acks for you:
//
//	_, err = b.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.JobQueue("mail"))
//	id, err := b.Enqueue(ctx, "mail", bourse.Message{Body: body})
//	err = b.Work(ctx, "mail", send, bourse.WorkOptions{Concurrency: 8})
//
// Here send is a [Handler]. If it returns nil, the job is done; if it returns an error, the job is retried. Add [Kind] and [Mux] for typed
// jobs.
//
// # The manual
//
// The manual is in the module's docs directory. Begin with docs/guide/tutorial.md, or with docs/rabbitmq/move.md if you know AMQP.
//
// # Other packages
//
//   - [github.com/boursemq/bourse/flow] runs jobs that wait for other jobs: chains, fan-in and batches.
//   - [github.com/boursemq/bourse/outbox] enqueues jobs in a transaction of your database.
//   - [github.com/boursemq/bourse/remote] returns a Broker whose queues are in another process: one that shares its directory, or a server
//     on another host.
//   - [github.com/boursemq/bourse/replicate] runs a Raft cluster behind the same API. It is a module of its own.
//   - [github.com/boursemq/bourse/amqp] serves a broker to RabbitMQ clients in any language.
//   - [github.com/boursemq/bourse/admin] has the web UI, the HTTP API, Prometheus metrics and health probes.
//   - [github.com/boursemq/bourse/boursetest] has a broker for your tests.
//   - [github.com/boursemq/bourse/replicate/replicatetest] has a cluster for your tests.
//
// # How to publish
//
// Use [Broker.Enqueue], or [Kind.Enqueue] for a typed job, unless you need more. All but PublishAsync and TryPublish wait until the
// messages are durable.
//
//	To                                              Message                 Typed job
//	----------------------------------------------  ----------------------  ----------------
//	add a job to a queue                            Broker.Enqueue          Kind.Enqueue
//	also learn whether it was a duplicate           Broker.Submit           Kind.Submit
//	also wait for its result                        then Broker.Wait        ResultKind.Call
//	route a message through an exchange             Broker.Publish          *
//	publish without waiting for the confirm         Broker.PublishAsync     *
//	the same, and fail instead of backpressure      Broker.TryPublish       *
//	publish many, each with its own outcome         Broker.PublishBatch     *
//	also get their IDs, and learn of duplicates     Broker.SubmitBatch      Kind.SubmitBatch
//	publish several, all or none                    Broker.PublishAtomic    *
//	ack a delivery and publish in one transaction   Delivery.AckAndPublish  *
//	publish by a cron expression or at an interval  declare a Schedule      *
//	start jobs that depend on each other                                    flow.Start
//	add steps to a flow from one of its handlers                            flow.Add
//	run many jobs, and a callback after them                                flow.NewBatch
//
// Where the table has *, pass the result of [Kind.Message]. To publish for later, set Message.Delay or Message.DeliverAt.
//
// # How to consume
//
// Use [Broker.Work] unless you need more. The first five calls run a [Handler], and settle each delivery by its result. With the others,
// you ack or nack each [Delivery] yourself.
//
//	To                                               Call
//	-----------------------------------------------  ---------------------------------------------
//	run a pool of handlers until the context ends    Broker.Work
//	the same in the background                       Broker.StartWork
//	share one pool between several weighted queues   Broker.WorkQueues
//	the same in the background                       Broker.StartWorkQueues
//	run a handler once, in a test or a tool          Broker.WorkOne
//	receive messages in a range loop                 Broker.Subscribe, then Subscription.All
//	receive one message at a time                    Broker.Subscribe, then Subscription.Next
//	receive many at once, for the most throughput    Broker.Subscribe, then Subscription.NextBatch
//	poll for one message, in a test or a tool        Broker.Get
//
// [Broker.Browse] and [Broker.Arrivals] show messages without consuming them.
//
// # How to cancel
//
// Use [Broker.Abort] if you know the job's ID. A cancelled job is neither retried nor dead-lettered.
//
//	To remove                                     Call                 A running handler
//	--------------------------------------------  -------------------  -------------------------
//	a job by its Message.ID                       Broker.Abort         has its context cancelled
//	a message that Browse has returned            Broker.AbortMessage  has its context cancelled
//	the same, without interrupting its handler    Broker.Cancel        continues
//	all ready and delayed messages of a queue     Broker.Purge         continues; its job stays
//	a flow, with all its unfinished steps         flow.Cancel          has its context cancelled
//
// To stop consuming instead, cancel the context of Work, or call [Subscription.Drain] or [Subscription.Close]. [Subscription.Cancel] is
// AMQP's basic.cancel, and removes no message. [Broker.Pause] stops the deliveries of a queue to all its consumers.
//
// # Other features
//
//   - Routing and publish/subscribe: [Exchange] and [Binding].
//   - Jobs: [Middleware] wraps handlers, [Broker.Status] looks a job up by ID, and [Delivery.SaveProgress] stores a checkpoint.
//     [Kind.HandleMany] passes many jobs to one call of a handler.
//   - Records: [Broker.Job] and [Broker.Jobs] find jobs with their attempts, and a [History] keeps the finished ones.
//   - Durable jobs: package durable has steps, sleeps and signals, and a [Journal] shows them.
//   - Limits and scaling: Queue.MaxMessages, [Overflow], [Rate], Options.MemoryLimit and Queue.Shards.
//   - Changing messages: [Broker.Promote], [Broker.Edit] and [Broker.SetPriority]. [Broker.Replay] retries dead letters.
//   - Operations: [Broker.StatsContext], [Broker.ActivityContext], [Broker.Health], [Broker.Backup] and [Repair].
//   - Surviving the loss of a disk: [Offsite] backs one process up to a bucket continuously, and [RestoreBucket] goes back in time.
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
// # Testing
//
// In a testing/synctest bubble, a broker with Options.InMemory uses the bubble's fake time, and synctest.Wait returns when it is idle.
// Elsewhere, control time with a [TestClock]. Package boursetest provides a test broker, runs its jobs and checks what was published.
package bourse
