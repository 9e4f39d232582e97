// Package replica runs one state machine on its log. A Replica applies the commands and carries out their effects.
//
// A Replica is made of parts. Three are packages of their own: the log (commandlog), the machine with the replica lock (replicastate), and
// the consumers (consumer). The others are types in this package, each in the file that is named for it. A part owns its fields, and
// reaches other parts only through the pointers that it was given. Parts that callers need are exported fields of Replica.
//
// # Proxies
//
// In a cluster with more nodes than replicas, a node that does not store a Raft group is a proxy for it, and the nodes that do are its
// hosts. A proxy has a Replica with an empty machine. It proposes the same commands as a host, gets the effects on its consumers from a
// host's feed, and reads everything else by host calls. So a replica can move to or from a node, and a proxy can lose its host, while calls
// and consumers go on. Package engine calls a proxy a guest.
//
// # Locks and goroutines
//
// The lock order is: the replica lock of a queue, the replica lock of its overlay, and then the locks of consumers. None of these is held
// while a command is proposed, because a full log waits for the goroutine that applies commands. OverlaySync.mu exists to order proposals,
// and comes before all others. Setbacks.storing orders the writes of a file, and is taken with no other lock of a replica held.
//
// A replica has no permanent goroutine. Apply runs on the log's goroutine, and timers run on the clock's. Short-lived goroutines open a
// session, propose blocked publishes or take the steps of long commands, and Close waits for them.
//
// # Files
//
// The replica as a whole:
//
//   - replica.go: the Replica and its parts; opening and closing it
//   - env.go, mode.go: what the replicas of a broker share; what differs between a single process and a cluster
//   - apply.go, snapshot.go: applying commands and their effects; taking and restoring snapshots
//   - proxy.go, hostcall.go: changing between host and proxy; the calls of a proxy to a host
//   - consumers.go: what package consumer needs from a replica
//   - revival.go: what the engine needs to revive the Raft group
//   - metadata.go: what the engine and the broker read from the metadata group
//
// Leadership and time:
//
//   - leadership.go: becoming the leader, and the leader's session
//   - leaserenewal.go: renewing the leases of all nodes with one command
//   - timer.go, wallclock.go: ticks and recalls; following changes of the wall clock
//   - setbacks.go: how far the schedules had come when the wall clock was set back
//
// Writing:
//
//   - backpressure.go: publishes that wait for room in a full queue
//   - handlerwaits.go: telling other nodes at which queues handlers wait
//   - fsync.go: waiting until earlier commands are durable
//   - longcommands.go: updates, purges and other long commands, in bounded steps
//   - drafts.go: large changes of the topology, in bounded steps
//   - placequeues.go: creating and deleting the queues of a Raft group
//   - transfers.go, transferwindow.go: moving the events of flows to another replica; moving messages, many at a time
//   - deadletters.go: reporting dying messages in their order, also as a new leader
//   - overlay.go: keeping the settings of an overlay equal to those of its queue
//
// Reading:
//
//   - queues.go: the lifetime, revision, next message and overdue work of a queue
//   - browse.go, arrivals.go: reading messages without consuming them; the newest messages of a queue
//   - lookup.go, idindex.go: finding messages by ID, and when a queue has an index for that; one such index
//   - bodies.go: reading large bodies within the memory budgets; fetching bodies from a host
//   - journals.go: reading the journal of a durable job, once it is durable
//   - values.go, jobsearch.go: reading values that stay in the log; one page of a search for jobs
//   - jobstatus.go: the status of a job, finished jobs, and waiting for the end of a job
//   - flows.go: the status of flows, and waiting for their end
//   - flowsteps.go: released steps on their way to a queue and in it; room for more
//   - backup.go, backupremote.go: the state at one moment for a backup, on this node or at a host
//   - stats.go, memoryusage.go: statistics; reporting to the memory limit
//   - shares.go: queues in memory that are beyond their shares of that limit
//   - groupstats.go, configuredgroups.go: the statistics of message groups; those that are paused or have limits
//   - problemwatch.go: the problems that queues show, and their warnings in the log
//   - noworker.go: the problem of a queue whose due jobs have no worker
//   - deletionlog.go: logging queues that are deleted with messages in them
package replica
