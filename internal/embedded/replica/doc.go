// Package replica runs one state machine on its log. A Replica applies the commands, carries out their effects, and holds what is not
// replicated: the timer, the buffers of consumers and the publishes that wait under backpressure. A Consumer implements backend.Consumer.
// A settlement (an ack, nack or reject) that a consumer has accepted is in the log before that consumer's detach.
//
// The lock order is the Replica.mu of a queue, that of its overlay, the Consumer.mu of a consumer, that of its consumer in the overlay.
// None of these is held around a proposal, since a full log waits for the goroutine that applies commands. Four locks exist to order
// proposals, and come before all others: Replica.syncing, prefetches.sending, and Consumer.merging before merge.order.
//
// A replica has no permanent goroutine. Apply runs on the log's goroutine, and timers on the clock's. Short-lived goroutines open a
// session, propose waiting publishes or take steps, and Close waits for them.
//
// Files:
//
//   - doc.go, replica.go: the Replica, and opening and closing it
//   - env.go, mode.go: what the replicas of a broker share, and what differs between a single process and a cluster
//   - propose.go: proposing commands, and their durability
//   - apply.go, snapshot.go: applying commands and their effects; taking and restoring snapshots
//   - cut.go, farcut.go: the state at one moment and the commands after it, for a backup here or at a guest
//   - lead.go: leadership and the leader's session
//   - timer.go, wallclock.go: ticks; following changes of the wall clock
//   - steps.go, drafts.go: long commands in bounded steps, on queues and on the topology
//   - backpressure.go: publishes that wait for room in a full queue
//   - memory.go: reporting to the memory limit
//   - transfer.go: moving messages to another replica
//   - overdue.go, deletionlog.go: what is left to do after downtime; logging queues that are deleted with messages
//   - flows.go: waiting for the end of a flow; sending its parcels to another replica
//   - consumer.go, detach.go: attaching a consumer; stopping, draining and closing it
//   - lastletters.go: letting dead letters leave a queue that goes with its consumer
//   - buffer.go, get.go, read.go: prefetched deliveries; single ones for Get; reading their messages
//   - largebodies.go, readahead.go: the memory limits of messages that servers send, and of those that guests get from their hosts
//   - settle.go, acks.go: ack, nack, reject and extend; batching of acks
//   - prefetch.go, backlog.go: how a pool sets the prefetch, and what it asks about the queue
//   - recall.go, withdraw.go: requeuing deliveries that sit in the buffer; deliveries that the queue has ended
//   - overlay.go: consuming the transient messages of a durable queue
//   - query.go, stats.go: reading the state of the machine; statistics
//   - browse.go, arrivals.go: reading messages without consuming them; following new ones
//   - progress.go, watch.go: the progress of a delivery; waiting for the end of a job
//   - arrival.go: consumers whose attach overlaps with a snapshot or a change of hosts
//   - stopped.go: calls that must not wait for a Raft group without a majority
//   - renewals.go: one command that renews the leases of all nodes
//   - guest.go, ask.go: a replica whose state is on other nodes; the questions that it asks them
//   - feed.go, news.go: what those nodes tell it about its consumers, and the encoding of that
//   - upgrade.go: only for clusters that are upgraded from leader-only releases
package replica
