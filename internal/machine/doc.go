// Package machine is the deterministic state machine of one replica: its queues and their messages, consumers and their unacked
// deliveries, schedules and declarations. Machine.Apply takes the next command from the log. It returns an answer for the caller, and
// effects for the broker to carry out: deliver a message to a consumer, forward a dead letter, set a timer, free a body.
//
// The package reads no clock, does no I/O, starts no goroutine, uses no randomness and never depends on map iteration order. The same log
// therefore gives the same state on every replica and after every restart, and a test can drive a machine on its own.
//
// # The life of a message
//
// Read these files in this order:
//
//   - machine.go, apply.go: the state of a replica; Apply, which carries out one command and then calls advance
//   - queue.go: the state of a queue, and its invariants
//   - publish.go: a message enters its queues, and is ready or delayed
//   - deliver.go, priority.go: the next ready message goes to a consumer, and is unacked
//   - ack.go: an ack ends its life; a nack, a reject or a missed deadline is a failure
//   - retry.go, timers.go: after a failure it is delayed for its backoff, and a tick makes it ready again, until the retry limit
//   - deadletter.go, deadletterroute.go, deathorder.go: then it is dying, until its dead-letter queues have stored it
//   - rules.go, snapshot.go, repair.go: how old logs replay; how the state is saved; how a log with gaps is salvaged
//
// A new rule for retries goes into Queue.fail in retry.go, or into retryBackoff if it concerns the wait. If a new setting switches it on,
// no old log is affected. If it changes what existing queues do, it needs a version and a name in rules.go.
//
// # The parts of a queue
//
// Queue keeps the order of operations. Each part is a subpackage that owns its state, invariants, encoding and memory count:
//
//   - backlog: the ready messages
//   - ledger: the unacked messages, and the consumers
//   - groups: the order and the limits of message groups
//   - dedup: remembered ids, and the stamps of resent publishes
//   - status, history: jobs by id, with their outcomes, errors and records; finished jobs
//   - journal, flowgraph: the journals of durable jobs; flows
//   - health: recent failures, and crashes. A message that was repeatedly lost with its consumer is a "suspect".
//
// # Related packages
//
// Package model has the plain values, such as messages and settings, with their validation and encoding. Package topology has what is
// declared. Package trees has helpers for B-trees. Only the in-process backend and the offline tools import this package.
//
// # Making changes
//
// The behaviour of each feature has its own file. A new queue setting needs a field and a tagged row in model/queuesettings.go, and a field
// in the root package's Queue. Its encoding, comparison and updates follow from the row. CONTRIBUTING.md lists the steps.
//
// A new command gets a new number in model/command.go and a row in model/commandtable.go, and its encoding goes beside the code that
// applies it. Numbers are stored in logs and never reused. A machine panics on an unknown command (NewerCommand), which the broker
// reports as a directory written by a newer version.
//
// New state needs a section in snapshotsections.go and a check in invariants.go. State of a message also joins messageState, and becomes a
// feature in the crossing test of internal/test/crossing.
//
// # Messages in memory
//
// A queue holds a message as a 40-byte Entry, or in about 8 bytes if it is far back in a long backlog. Body, headers and names stay in the
// log, at Entry.Ref. Attributes that only some messages have, such as a TTL or a message group, are stored separately
// (messagestate.go).
//
// A message has a sequence number, which orders it, and a number, which identifies it. The two differ only after Backoff.AtTail: the
// message gets a new sequence number, which puts it behind all others, and keeps its number, by which Browse and the id indexes find it.
//
// An unacked message has a slot in the ledger. The consumer sends the slot back with its ack, nack or reject, so no search is needed.
// Slots, and the order in which free slots are reused, are part of the snapshot.
//
// A message's id is stored only in its log record, so a lookup by id needs an index: that of Queue.Status (jobstatus.go), or one that the
// replica builds from the log (bynumber.go). A caller that has already seen a message identifies it by queue, number and last known
// position, and the machine looks there first (browse.go).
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
// # The other files
//
// The machine:
//
//   - answer.go, effect.go: what a command returns to its caller, and what it asks of the broker
//   - leadership.go: the commands with which a broker begins to lead a log
//   - timers.go, downtime.go, clockcorrection.go: when a queue needs a tick; timers that are late; the wall clock
//   - pacing.go, memoryaccounting.go: bounds on the work of one command; what counts against Options.MemoryLimit
//   - prepare.go, preparepurge.go, prepareupdate.go, preparetopology.go: long commands, prepared in steps
//   - snapshotdecode.go, snapshotlayout.go, snapshotreleased.go, snapshotsections.go: reading a snapshot, and its layouts
//   - repairrepeats.go, repaircopies.go, repairjobs.go, skipnumbers.go: acks, duplicates, jobs and numbers behind a gap
//   - repairlimits.go: keeping a repaired backlog from being evicted
//   - declare.go, queueupdate.go, queueexpiry.go, schedules.go: declaring, updating and expiring queues; schedules
//   - trees.go, invariants.go, doc.go: constructors of B-trees; checks; this overview
//
// Features of a queue:
//
//   - resting.go: jobs that no consumer has a handler for
//   - consumers.go, clientlease.go, crashes.go: attaching and detaching; consumers that outlive their server; suspects
//   - messagestate.go: what only some messages have
//   - messagettl.go, delayqueue.go: expiry; the queue of a delayed exchange
//   - maxlength.go, evict.go, bodysizes.go, ratelimit.go: limits of length, rate and concurrency; pauses
//   - messagegroups.go, duplicates.go, jobstatus.go: where a queue calls groups, dedup and status
//   - disabledsettings.go: what Dedup, Inbox and Status keep after they are disabled
//   - browse.go, bynumber.go, editmessage.go, purge.go: finding, changing and removing messages
//   - queuestats.go, problems.go: monitoring
//   - values.go, jobhistory.go, recordsnapshot.go: values that stay in the log; attempts and finished jobs
//   - redactor.go: removing erased jobs from the commands that they share with others
//   - journal.go, journalcommands.go: durable jobs
//   - flows.go, flowevents.go, flowsteps.go: the commands of flows; their events; their steps in a queue
//   - flowletters.go, flowrecovery.go, flowwaiters.go: dead and cancelled steps; keeping the queues that steps wait for
//
// Clusters:
//
//   - nodesessions.go, outage.go: the sessions and leases of nodes, also across a time without a quorum
//   - cutoff.go: removing the consumers of a node that cannot reach their Raft group
//   - placement.go, revival.go: the queues of a Raft group; continuing from one replica
//   - receipts.go, deleteif.go: messages from other Raft groups; conditional deletion across logs
//   - backupmerge.go, clustersplit.go: from a cluster to a single process, and back
package machine
