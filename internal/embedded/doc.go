// Package embedded is the backend whose queues are in this process, alone or as one node of a cluster. A Broker validates and routes
// messages, encodes calls as commands, proposes them to the right replica, and answers queries. Package replicaset says which replica holds
// a queue, package replica applies the commands, and package consumer has the consumers.
//
// A publish is confirmed only when all its queues that still exist have stored the message; earlyconfirm.go has the one exception. An
// error after which it is unknown what was stored or changed matches engine.ErrUnknownOutcome. A message that moves between replicas is
// stored in the target before it leaves the source, so a crash can duplicate it but not lose it.
//
// # The path of a message
//
// Publish (publish.go) makes a publication, which proposes a command to a log. The log passes the command to replica.Replica.Apply, where
// the machine enqueues the message and emits a delivery. consumer.Set.DispatchLocked brings that to a consumer, from whose buffer a Work, a
// Subscription or a server takes it. An ack or nack returns through pool.Unacked and consumer.Consumer, and becomes another command. After
// a nack the machine delays the message for its backoff, which a tick from the replica's timer ends. Over its retry limit, the message
// goes to the forwarder (deadletterforwarder.go) instead, which moves it to its dead-letter queue.
//
// # Goroutines and locks
//
// Calls run on the caller's goroutine. The forwarder, the scheduler, the scrubber, memoryAlarm, historyKeeper and cycleBreaker each have
// one goroutine. The first two have another for each window of transfers, and the flowRelay has a worker for each outbox that it serves.
// Close stops them all. The Done method of a proposal runs on a goroutine of the log and must not block, so a publication that has to be
// routed again continues on a goroutine of its own.
//
// autoBatch.mu and publication.mu are taken before the locks of a log, and earlyPublish.mu before earlyBacklog.mu. All other locks of this
// package are leaves.
//
// # Files
//
//   - broker.go: the Broker; Open and Close
//   - lookup.go: from the name of a queue to its replica or its shards
//   - validate.go: checks of messages and declarations that depend on the options or the engine
//
// Publishing:
//
//   - publish.go, publishbatch.go, transaction.go: Publish, PublishAsync, TryPublish and AwaitRoom; PublishBatch; PublishAtomic
//   - returnedjob.go: the journal of a dead letter that AckAndPublish returns
//   - clientpublish.go, clientlease.go: publishes of clients in other processes; their claims, and the identity of the broker
//   - outboxes.go: the origin, the uploads and the stamps that the relay of an outbox needs
//   - publication.go: one message on its way through backpressure and routing into the log
//   - borrowed.go: giving the memory of a message back to a publisher that does not wait
//   - autobatch.go: batching of many concurrent calls of Publish
//   - fanout.go: a publish to several replicas, or one that waits at full queues
//   - handlerroom.go: the messages of handlers that need no room in a queue with Block
//   - cyclebreaker.go: handlers on different nodes that wait for each other
//   - earlyconfirm.go, earlybacklog.go: confirming a transient message before it is replicated; the calls that wait for such messages
//   - route.go: routing, its cache, and the messages that it refuses or drops
//
// Declaring:
//
//   - declare.go, reconcile.go: Declare, Check, Update and Delete; Reconcile
//   - deleteif.go: a deletion with conditions, of queues in other logs
//   - declarefulldisk.go: declarations that change nothing, on a full disk
//
// Queues and messages:
//
//   - consume.go, get.go: attaching consumers; Get
//   - awaitqueue.go: waiting for a queue to be declared
//   - groupcontrol.go: the pause and the limits of one message group
//   - purgepause.go, editmessage.go: Purge and Pause; cancelling, promoting and editing a message
//   - browse.go, arrivals.go: Browse and Peek; the newest messages of a queue
//   - signal.go: signals for durable jobs
//   - jobstatus.go, jobsfinished.go: the status of a message ID; the finished jobs of a queue
//   - jobrecords.go, historykeeper.go: searching and erasing the records of jobs; trimming histories when disk or memory is short
//   - scrubber.go: removing the bytes of erased jobs from the files
//   - deadletterforwarder.go, deadlettermove.go: moving dead letters to their targets; one attempt at that
//   - deadletterturns.go, deadletterlanes.go: the turns of their queues; their windows to other replicas and to limited queues
//   - deadletterreplay.go, deadletterreplaycopy.go: moving them back; to another replica
//   - transfers.go: the way of dead letters, replays and runs of schedules to another replica
//   - fulltargets.go: logging the full queues for which they wait
//   - deadletterorder.go, deadletterlog.go: their order after downtime; logging them
//   - scheduler.go, schedulewait.go: running schedules; holding them back after a start
//   - schedulecontrol.go, scheduleoverlap.go: pausing a schedule; skipping its runs while its last job is unfinished
//   - flows.go, flowaddsteps.go: the calls of package flow; one call that adds steps
//   - flowroom.go, flowactivity.go: steps for queues with Block; asking queues about their steps
//   - flowrecovery.go: Retry and Skip; replaying the dead letters of a retry, and confirming a failure before OnFailure
//   - stepsignal.go: a signal for a step that is not in its queue
//   - flowrelay.go: sending the events of flows between Raft groups
//   - groupstats.go: the statistics of message groups, across shards
//   - strictlimits.go: keeping a new byte limit from evicting messages whose bodies fit
//   - groupmaxlength.go: refusing the steps of a flow whose message group is full
//   - flowstats.go: Stats.Flows, and the queues whose steps have no consumer
//
// Operating:
//
//   - stats.go, pinnedmemory.go: statistics, metrics and health; the memory that consumers cannot free
//   - memoryalarm.go: logging that the memory limit is reached
//   - queueproblems.go: the entries of Stats.JobProblems that queues show, and the names of their workers
//   - backup.go: Backup and Compact
//   - clustermembers.go: RemoveNode, CancelRemoval, SetVoters, Rebalance and PauseMoves
//   - revival.go, revivalreport.go: PlanRevival and Revive; the text of a plan
//   - reservestop.go: ReserveStop
package embedded
