// Package bourse is a message broker that runs inside a Go program: the exchanges, queues, acknowledgements and dead
// letters of RabbitMQ as a library. A directory is all that a durable job queue needs; there is no server.
//
//	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: "data", Logger: slog.Default()})
//	err = b.Declare(ctx, bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff})
//	id, err := b.Enqueue(ctx, "mail", bourse.Message{Body: body})
//	err = b.Work(ctx, "mail", send, bourse.WorkOptions{Concurrency: 8})
//
// # Concepts
//
// A publisher sends a [Message] to an [Exchange], which routes it to queues by its bindings. Each [Queue] holds the
// message independently of the others. There the message is ready until a consumer gets it as a [Delivery], then
// unacked until the consumer settles the delivery, and it is removed once it is acked.
//
// A delivery fails when the consumer calls Nack, when its deadline passes, or when the consumer's process dies. The
// message then returns to its old place in the queue, and the failure is counted. After one failure more than
// Queue.MaxRetries allows, or after a Reject, the message is dead. It moves, with its history, to a dead-letter
// exchange or queue, or else to [ParkingQueue].
//
// # Guarantees
//
// Durability: Publish returns nil only when the message is on stable storage (fsync has returned) in every queue that
// it was routed to.
//
// At least once: the queue delivers the message until it is acked, dies, is cancelled or purged, or is deleted with its
// queue. Every redelivery has a cause, which Deliveries and Failures show. Consumers must tolerate redelivery;
// Message.ID, which never changes, helps them to recognise it.
//
// One consumer: a message of a queue is with one consumer at a time.
//
// Order: within a queue and priority, messages that were never delivered before come in the order in which their
// publishes were confirmed. Messages with the same Message.GroupID keep this order also over failures, and are
// delivered one at a time. Groups take turns.
//
// Crashes: a consumer sees a message only after it is durable, and the delivery is in the log before the handler runs.
// So a job that kills the process is counted as failed, and is dead after MaxRetries+1 deliveries. An Ack is in the log
// with the next commit. A crash before that commit brings the message back; [Delivery.AckSync] waits for the commit.
//
// Duplicates: a queue with a [Dedup] stores a message once, however often it is published with the same Message.ID and
// whatever crashes in between. Consumers can recognise work that they have finished by the [Inbox] of the queue, which
// records the message in the same commit as the ack.
//
// Not guaranteed: exactly-once effects outside the broker; an order across several queues or consumers; and that a
// message is absent after its publish failed with ErrUnknownOutcome.
//
// # Jobs
//
// A [Kind] types a job for its publishers and its handler, and [Mux] serves several kinds in one queue. [Broker.WorkQueues]
// serves several queues by weights. [Middleware] wraps handlers, as in net/http.
//
// # Inspecting queues
//
// [Broker.Browse] lists the messages of a queue in any state and takes none. A listed message can be removed
// ([Broker.Cancel]), made ready early ([Broker.Promote]) or changed ([Broker.Edit], [Broker.SetPriority]). A dead
// letter can go back to the queue where it died ([Broker.Replay]).
//
// A queue with a [StatusMemory] knows its messages by ID. [Broker.Status] then says whether one waits, runs, is done or is
// dead. [Broker.Abort] stops a job, also one that runs.
//
// # Schedules
//
// A [Schedule] is declared like a queue. It publishes one message at each of its times, which are given by a cron
// expression in a time zone or by a fixed rate. The ID and the Timestamp of the message contain the time for which it
// was scheduled. [CatchUp] says what happens to the times that passed while no broker was open: they are skipped, made
// up for once, or made up for in full. [Broker.Update] changes the times or the message.
//
// # Settings in code
//
// [Broker.Reconcile] makes the broker match a program's declarations in one commit: it creates, updates in place, and
// if asked removes schedules and bindings. It returns what it did.
//
// # Shards
//
// With Queue.Shards one name stands for several queues, over which the messages are spread by their GroupID. In a cluster
// different nodes lead them. [ShardName] names one of them.
//
// # Errors
//
// A refusal changes nothing and matches a sentinel, such as [ErrUnroutable] or [ErrNotFound]. Refusals with details are
// an [*InvalidError], [*PreconditionError], [*RejectedError] or [*BatchError]. A [*RejectedError] names the queues that
// had no room; other queues may have taken the message.
//
// Every call that needs the log can also return [ErrClosed], [ErrStorage], [ErrNotLeader], the error of its context, and
// [ErrUnknownOutcome] if that ended while the call was on its way. These errors need more than a correction of the call:
//
//   - [ErrUnknownOutcome]: the message may or may not be stored. Publish it again with the same Message.ID.
//   - [ErrStorage]: after a failed write or sync the broker accepts nothing more, because the content of the disk is
//     no longer known. Close the broker and open it again.
//   - [ErrMemoryFull]: consumers were behind by more than Options.MemoryLimit allows until the context of the publish
//     ended.
//   - [ErrDiskFull]: publishes are refused until there is space again, while deliveries and acks go on. It comes
//     before the disk is really full: Options.MinFreeDisk says how much stays free.
//
// # Limits
//
// Queue.MaxMessages and Queue.MaxBytes limit what waits in a queue. Queue.Overflow says what happens to a publish for
// which there is no room: it is refused, it evicts older messages, or it blocks. Unacked messages do not count, and can
// always return to the queue.
//
// # Time
//
// Everything that waits uses Options.Clock. Durations follow elapsed time, so a correction of the system clock moves no
// delay, TTL or deadline. Times of day, which are those of Message.DeliverAt and Schedule.Cron, follow the corrected
// clock. See [Clock].
//
// # Tests
//
// A broker without Options.Dir lives in memory. In a testing/synctest bubble it needs no Clock: hours pass at once, and
// synctest.Wait returns when the broker has nothing more to do. Outside of a bubble a [TestClock] controls the time.
// Package boursetest has such a broker, runs its jobs, and checks what was published.
//
// # From AMQP 0-9-1
//
//	exchange.declare, queue.declare, *.bind    Broker.Declare
//	*.declare, passive                         Broker.Check
//	exchange.delete, queue.delete, *.unbind    Broker.Delete, Broker.DeleteIf
//	queue.purge                                Broker.Purge; Broker.Cancel for one message
//	policies                                   Broker.Update
//	x-expires                                  Queue.Expires
//	exclusive                                  Queue.Exclusive, of transient queues
//	auto-delete                                Queue.AutoDelete, of transient queues
//	x-single-active-consumer                   Queue.SingleActiveConsumer, with Delivery.Epoch as a fencing token
//	basic.publish, confirm.select              Broker.Publish, PublishAsync, PublishBatch
//	delivery_mode 1                            Message.Transient; without it a message is persistent
//	tx.select, tx.commit                       Broker.PublishAtomic, Delivery.AckAndPublish
//	basic.return                               ErrUnroutable, with Message.Mandatory
//	basic.consume, basic.qos                   Broker.Subscribe with SubscribeOptions.Prefetch
//	x-priority of basic.consume                SubscribeOptions.Priority
//	basic.deliver                              Subscription.Next, NextBatch, All
//	basic.get                                  Broker.Get
//	basic.ack                                  Delivery.Ack, AckSync
//	basic.ack, multiple                        Subscription.AckUpTo
//	basic.nack, basic.reject, requeue          Delivery.Nack (counted), Delivery.Release (not counted)
//	basic.nack, basic.reject, no requeue       Delivery.Reject
//	basic.cancel                               Subscription.Close
//	(pausing a queue)                          Broker.Pause, Broker.Resume
//	(limiting the delivery rate)               Queue.Rate
//
// These differences from RabbitMQ with quorum queues are on purpose:
//
//   - Nack counts as a failure, because the consumer says that it was one.
//   - A returned message goes to its old place in its priority level, not behind other returned messages.
//   - A missed deadline takes back that delivery alone.
//   - A message that died by rejection or retries is dropped only if the queue says so (DeadLetter.Discard).
//   - A dead-letter cycle parks the message instead of dropping it.
//   - What a closed subscription held goes back without a failure.
//   - A message without a priority has priority 0.
//   - A single active consumer stays active until it ends. A consumer of a higher priority does not replace it, as it
//     would in a quorum queue.
package bourse
