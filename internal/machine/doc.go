// Package machine is the deterministic state machine of one replica: its queues and their messages, consumers and their unacked
// deliveries, schedules and declarations. Machine.Apply takes the next command from the log. It returns an answer for the caller, and
// effects for the broker to carry out: deliver a message to a consumer, forward a dead letter, set a timer, free a body.
//
// The package reads no clock, does no I/O, starts no goroutine, uses no randomness and never depends on map iteration order. The same log
// therefore gives the same state on every replica and after every restart, and a test can drive a machine on its own.
//
// # Related packages
//
// Package model has the plain values, such as messages and settings, with their validation and encoding. Package topology has what is
// declared. The subpackages backlog and flowgraph hold the ready messages of a queue and the state of flows. Only the in-process backend
// and the offline tools import this package.
//
// # Making changes
//
// enqueue.go, deliver.go, acknack.go and deadletter.go implement the life of a message in a queue. The behaviour of each feature has its
// own file, such as messagettl.go or ratelimit.go. A new queue setting needs a field and a tagged row in model/queuesettings.go, and a
// field in the root package's Queue. Its encoding, comparison and updates follow from the row. CONTRIBUTING.md lists the steps.
//
// A new command gets a new number in model/command.go and a row in model/commandtable.go, and its encoding goes beside the code that
// applies it. Numbers are stored in logs and never reused. An earlier release panics on an unknown command (NewerCommand), which the broker
// reports as a directory written by a newer version.
//
// New state needs a section in snapshotsections.go and a check in invariants.go. State of a message also joins messageState, and becomes a
// feature in the crossing test of internal/test/crossing.
//
// # Messages in memory
//
// A queue holds a message as a 40-byte Entry, or in about 8 bytes if it is far back in a long backlog. Body, headers and names stay in the
// log, at Entry.Ref. Attributes that only some messages have, such as a TTL or a message group, are stored separately
// (optionalattributes.go).
//
// A message has a sequence number, which orders it, and a number, which identifies it. The two differ only after Backoff.AtTail: the
// message gets a new sequence number, which puts it behind all others, and keeps its number, by which Browse and the id indexes find it.
//
// An unacked message has a slot in the ledger. The consumer sends the slot back with its ack, nack or reject, so no search is needed.
// Slots, and the order in which free slots are reused, are part of the snapshot.
//
// A message's id is stored only in its log record, so a lookup by id reads the whole queue unless the queue has an index (jobstatus.go). A
// caller that has already seen a message identifies it by queue, number and last known position, and the machine looks there first
// (browse.go).
//
// Browse also uses such a position as its cursor. A copy-on-write view of the queue would share every block, and make each later change
// of a message copy one. A position stays valid after its message is gone, because every order that Browse walks is total.
//
// # Time
//
// Time enters through commands. The machine counts elapsed time, and commands give it the wall clock's offset from that
// (clockcorrection.go). When the wall clock is corrected, messages and schedules that wait for a time of day move, while durations are
// unaffected. Times in snapshots of format 1 count as durations.
//
// A queue's timer may fire early but never late, because it is not reset on every ack. A tick that finds nothing due costs at most one
// log entry per ack deadline.
//
// The machine stores schedules but has no calendar. When a schedule is due, an effect asks the broker what to do at that time. The broker
// replies with a command that holds the message, its queues and the next time; the command does nothing if that time is no longer due.
// Time zones and cron expressions thus concern only the broker that replies, and a schedule runs once per due time, no matter which
// brokers reply or how often. An update gives a schedule a new id and keeps its state, which invalidates any reply in flight that was
// computed from the old times.
//
// # Limits
//
// This package's limits are constants, and limits from the broker's Options travel in the declare command. A replay must give the same
// answers regardless of the options that the broker was opened with.
//
// Dead letters that wait to be forwarded count against their queue's length limit, unless the limit evicts messages: an eviction would
// then make no room.
//
// A publish that must wait for room (Overflow Block) is answered with a turn, which is its place in line. While turns are outstanding,
// all later publishes to that queue wait too; otherwise a publish that was already in the log could overtake. The turns of publishers
// that gave up or crashed are not revoked: the next publish waits, is admitted immediately, and clears them.
//
// A rate limit's token bucket is stored as the time at which it is full again, with a fraction of a nanosecond. Only deliveries change
// that time, so rounding errors do not accumulate.
//
// Memory use is updated by each command from totals that the queues keep anyway (memoryaccounting.go). It matches the heap used by
// messages and ids to within 15 percent.
//
// # Remembered ids
//
// An id in Dedup or Inbox is valid until it expires. A later command removes it, or at the latest a tick one sixteenth of the window
// later. A tick per id would double the size of the log.
//
// When a transaction acks a message and republishes it, that part of the command is marked with the queues to which the message returns.
// Its id is not a duplicate in those queues.
//
// # Consumers
//
// The epoch of a single active consumer is a fencing token, so an epoch that has been exposed must not be issued again after a power cut.
// For such queues, and only for them, the broker fsyncs attach and detach commands before they are applied.
//
// The machine does not know which deliveries a consumer has read from its prefetch buffer. The broker does, and sends a recall when
// deliveries sit there too long. The consumer then gets about half as many until it has emptied its buffer. Otherwise a deep backlog with
// a short deadline would fill the log with deliveries and requeues. One command carries both the recall and the tick, and applies the
// recall first. If the process was suspended for longer than a deadline, deliveries that were never read are therefore requeued without
// counting a failure.
//
// # Repair
//
// Salvager applies a log with gaps. After a gap it delivers nothing, and ignores acks, nacks and rejects of deliveries made after the
// gap: a duplicate is better than a lost message. A publish with a wrong checksum is applied if its queues, times and flags are
// plausible, so that later acks keep their meaning.
//
// # Files
//
// The machine:
//
//   - machine.go: the state of a replica, and its roles
//   - apply.go: Apply, which dispatches by command kind, and the steps that end each command
//   - answer.go, effect.go: what a command returns to its caller, and what it asks of the broker
//   - leadership.go: the commands with which a broker begins to lead a log, and the effects that it then repeats
//   - rules.go: versions of the machine's behaviour, and the command that switches between them
//   - timers.go, clockcorrection.go: when a queue needs a tick; elapsed time and wall clock corrections
//   - downtime.go: the order of timers that are late, and which queues a late message may reach
//   - pacing.go: bounds on the work of one command, and which queue a tick serves next
//   - memoryaccounting.go, pinnedmemory.go: what counts against Options.MemoryLimit; the part of it that consumers cannot free
//   - repair.go, repairlimits.go: applying a log with missing commands, for Repair; keeping its result from being evicted
//   - repairnumbers.go, repairrepeats.go, repaircopies.go: behind such a gap, new numbers; acks without an effect; deduplication
//   - skipnumbers.go: skipping the numbers that were issued after a backup
//   - trees.go, packedtrees.go, invariants.go: the constructors of the B-trees; consistency checks for tests
//   - compat.go: names that released versions of other modules use
//   - doc.go: this overview
//
// Snapshots:
//
//   - snapshot.go, snapshotdecode.go, snapshotorder.go: the format, its encoding and its decoding
//   - snapshotlayout.go, snapshotreleased.go: which version and layout a state needs; the frozen layouts of earlier releases
//   - snapshotjobs.go, snapshotsections.go: the parts of a queue that a snapshot has only if they are used
//   - snapshotcopy.go: copies of a machine, and its snapshot for another log, without a second backlog in memory
//
// Declarations:
//
//   - declare.go: declaring and removing
//   - queueupdate.go, reconcile.go: updating a queue or schedule in use; Reconcile as one command
//   - schedulestate.go, schedulecontrol.go: the due and completed runs of schedules; their pauses, missed runs and last jobs
//   - queueexpiry.go, exclusivequeue.go: Expires and AutoDelete; deleting exclusive queues with their sessions
//
// Queues:
//
//   - queue.go: the state of a queue, and its invariants
//   - insert.go, sidestate.go: the one way into a queue; what a queue stores about a message beside its entry
//   - enqueue.go, transaction.go: accepting a message; several publishes and an ack in one command
//   - optionalattributes.go, jobextras.go: attributes that only some messages have, and that only some jobs have
//   - delay.go, messagettl.go: delayed messages; expiry
//   - earlierttls.go: the TTLs that messages keep when an update applies only to later ones
//   - priorityaging.go, priorityfairness.go: raising a priority by age or failure; which level is served next
//   - messagegroup.go, grouphold.go: order and concurrency within a GroupID; a cancelled delivery that blocks its group
//   - groupbacklog.go, groupstats.go: the message groups, sorted by their backlogs; their statistics
//   - maxlength.go, evict.go: length limits; which messages are evicted
//   - groupmaxlength.go: the length limit of each message group
//   - strictlimits.go, bodysizes.go: length limits as RabbitMQ has them; the sizes that those count
//   - blockedpublish.go, refusal.go: publishes that wait for room; the answer to a refused publish
//   - ratelimit.go, grouprate.go: the rate limit of a queue, and of each message group
//   - groupcontrol.go: the pause and the limits of one message group
//   - groupcontrolquery.go, groupcontrolsnapshot.go: those in the statistics; in a snapshot, with their invariants
//   - pause.go, concurrency.go: paused queues; Concurrency and BackoffFreesGroup
//   - dedupindex.go, inbox.go: remembered ids; completed ids
//   - reschedule.go: a new due time for a message, from a caller or a duplicate
//   - resentpublishes.go: storing a publish once, however often its client resends it
//   - jobstatus.go, finishedjobs.go, jobwatch.go: job status by id; listing outcomes; noticing that a job has ended
//   - disabledsettings.go: what Dedup, Inbox and Status keep after they are disabled
//   - browse.go, editmessage.go: finding and paging by position; cancel, promote, set priority, edit and replay
//   - purge.go: purging or deleting a queue in one command, and freeing its records incrementally
//   - queuestats.go, activity.go: a queue's counts and ages; counters and histograms for monitoring
//   - redeliveries.go: the count of redeliveries
//   - lag.go: how long the next messages have been due
//   - attendance.go, unknownkind.go: since when due messages have had no worker; the jobs for whose kind a worker had no handler
//   - troubles.go, failurerate.go, jobproblems.go: recent failures and releases; whether most jobs fail; the problems that follow
//
// Consumers and failures:
//
//   - consumerattach.go, consumerset.go: adding a consumer; choosing the next one by priority and prefetch
//   - failingconsumer.go: keeping messages from a consumer that fails all of them
//   - lookahead.go: the window in which a consumer takes messages beyond its prefetch
//   - consumercancel.go: a consumer that only keeps its unacked messages; DeleteOnCancel
//   - clientlease.go, clientclaim.go: consumers that outlive their server; moving them to another one
//   - singleactive.go: the single active consumer and its epoch
//   - deliver.go, get.go: delivering to subscribed consumers, and on request
//   - unacked.go: unacked deliveries and their deadlines
//   - acknack.go, ackbatch.go: ack, nack, reject and release; a list of acks in one command
//   - requeue.go: requeueing when a consumer leaves or does not read its deliveries
//   - retry.go, retryattail.go: the retry limit, backoff and jitter; Backoff.AtTail
//   - crashes.go, suspectstart.go: messages that may end their process; the command with which a consumer starts one
//   - overdue.go: telling a crash from a missed deadline
//   - lasterror.go, progress.go: the error of a message's latest failed delivery; the progress that a handler saves
//   - delayqueue.go: the queue in which a delayed exchange holds its messages
//   - deadletter.go, deadletterroute.go: dead letters until they are forwarded; the queues that get them
//   - partialmove.go: a dead letter that some of its targets have, while others are full
//
// Values and history:
//
//   - logrefs.go: the references to the log that they take and give up in a command
//   - values.go, recordtable.go: values that stay in the log; the tables of their places, and of attempts
//   - heldsignals.go: the values of steps that are not in their queues
//   - jobhistory.go, historycommand.go: attempts and finished jobs, which package history holds; trimming and erasing them
//   - recordsnapshot.go, recordrepair.go: both in a snapshot; in a corrupt log
//
// Durable jobs:
//
//   - journal.go: the journals of a queue; what differs for a job that has started or is suspended
//   - journalcommands.go: recording a step, suspending, and signals
//   - journalcontinue.go: beginning a job anew
//   - suspendedgroups.go: the suspended jobs of each message group
//   - journalsnapshot.go, journalrepair.go: journals in a snapshot, and their invariants; steps in a log with gaps
//
// Flows, whose state is in package flowgraph:
//
//   - flowcommand.go: the commands that add steps and cancel flows
//   - flowwork.go: the bounded work of flows after each command
//   - flowevents.go: delivering events between the flows and the queues, within a machine or between Raft groups
//   - flowsteps.go: the messages of a queue that are steps
//   - flowletters.go, flowrecovery.go: the dead letters of steps in a queue; cancelled steps, their handlers and their kept jobs
//   - flowadmission.go: dead letters that return by themselves, and wait until their flow admits them
//   - flowrecovery.go: the commands that retry a flow, skip a step and release OnFailure
//   - flowsignals.go: the signals and journals of steps that are not in their queues
//   - flowwaiters.go: keeping the queues that steps wait for
//   - flowactivity.go: what the released steps of a flow are doing in their queue
//   - flowoutage.go: the timeout of open flows across an outage
//   - flowquery.go, flowsnapshot.go, flowrepair.go: status; flows in a snapshot; flows in a log with gaps
//
// Long commands, prepared in steps:
//
//   - prepare.go: incremental work on a long queue before its command
//   - preparepurge.go, prepareupdate.go: what a purge keeps; what an update rebuilds
//   - preparetopology.go: building the next topology before a large Declare or Delete
//   - preparereplicas.go, draftevents.go: running the steps on all replicas; announcing a large Declare to them
//
// Clusters:
//
//   - nodesessions.go: the sessions and leases of nodes, and their consumers
//   - outage.go: leases and ack deadlines across a time without a quorum
//   - placement.go: adding queues to their Raft group, and removing them
//   - revival.go: the first command of a log that continues from one replica
//   - receipts.go: deduplication of messages from other Raft groups
//   - deleteif.go: conditional deletion across logs
//   - routingchanges.go: routing changes that all nodes must confirm
//   - backupmerge.go, timeshift.go: the groups of a cluster as the machine of a single process; moving a group to another clock
//   - clustersplit.go: dividing the state of a single process among the Raft groups of a new cluster
package machine
