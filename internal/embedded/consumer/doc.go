// Package consumer implements backend.Consumer for the queues of one replica. A Set has the replica's consumers on this node, and carries
// out the machine's effects on them. A Consumer buffers its deliveries, reads their messages, and proposes its acks, nacks and rejects,
// which are together called settlements.
//
// A settlement that a consumer has accepted is in the log before the command that detaches that consumer. So what was acked stays acked.
//
// # Locks and goroutines
//
// The lock order is: the replica lock of a queue, the replica lock of its overlay, Consumer.mu of a consumer, and Consumer.mu of its
// consumer in the overlay. None of these is held while a command is proposed, because a full log waits for the goroutine that applies
// commands. Three locks exist to order proposals, and come before all others: prefetchSender.sending, and Consumer.merging before
// merge.order.
//
// A method of a Set or of Feeds whose name ends in Locked needs the replica lock. Such a method of a Consumer needs Consumer.mu.
//
// There is no permanent goroutine. Effects arrive on the log's goroutine, and everything else runs on the caller's. Short-lived goroutines
// wait for single answers of the log.
//
// # Files
//
//   - set.go, replica.go: the consumers of a replica; what they need from that replica and from the cluster
//   - consumer.go: the Consumer and its state
//   - attach.go, detach.go: attaching a consumer; stopping, draining, cancelling and closing it
//   - lease.go: the consumers of clients, which outlive this broker
//   - lapse.go: consumers while the lease of their node has lapsed
//   - revival.go, cutoff.go: ending the consumers of a Raft group that is revived, or that this node cannot reach
//   - handover.go: consumers while the lease in a bucket has lapsed, or goes to another broker
//   - dispatch.go, resync.go: carrying out effects; catching up after a snapshot has skipped some
//   - buffer.go, get.go, read.go: prefetched deliveries; single deliveries for Get; reading their messages
//   - unreadable.go: settling the deliveries whose messages cannot be read
//   - unsynced.go: deliveries whose publishes still wait for their fsync
//   - suspects.go: starting the messages that are suspected of crashes, one at a time
//   - liveness.go: telling the queue that the process of a delivery is alive
//   - settle.go, ackbatch.go, ackupto.go: ack, nack, reject and release; many acks in one log record; AckUpTo
//   - extend.go, progress.go: extending ack deadlines; the progress of a job
//   - journal.go: reading and writing the journal of a durable job
//   - prefetch.go, backlog.go: changing the prefetch; what a pool of handlers asks about the queue
//   - lookahead.go: what the automatic prefetch of a pool needs: probes, and whether a window may be set
//   - recall.go: requeuing deliveries that wait in the buffer for too long
//   - withdraw.go: deliveries that the queue has ended, by a deadline, Cancel or Abort
//   - overlay.go: consuming the transient messages of a durable queue too
//   - proxy.go, readahead.go: consumers on a node that does not store their queue; the bodies that it holds for them
//   - fetch.go: getting the other bodies from a host
//   - feed.go, feedencoding.go: what a host sends to such a node, and its format
package consumer
