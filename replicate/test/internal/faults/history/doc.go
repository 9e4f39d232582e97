// Package history holds what the processes of a fault run have seen and what the run has done to them, and judges it. The result follows
// from the history alone. Whatever excuses a failure or a redelivery must have happened to the process that held the message (holders.go),
// and Timeline.Entitled says who was to be spared. A finding names the invariant that it breaks:
//
//   - I1, I22: A message that was confirmed or delivered is never lost. A confirmed one reaches every queue that it is routed to.
//   - I2, I3: Every delivered message was published with that body, and its publish was not rejected.
//   - I4: A message is redelivered only after a nack, or after its consumer has ended or lost its connection or lease.
//   - I5, I6: A message is not delivered after its ack, and only one ack succeeds.
//   - I7: A message's delivery count increases, and stops at the limit.
//   - I8, I9: Messages are delivered by priority, and in publish order within a priority.
//   - I10: A dead letter arrives exactly once, and no run of a schedule arrives twice. A burst of dead letters, and its replay, arrive once
//     and in order.
//   - I11, I15: No consumer exceeds its prefetch or its concurrency, and no queue exceeds its length limit.
//   - I12: Expired messages are not delivered. A clock jump does not deliver a delayed message early.
//   - I13, I14: A publish has exactly one outcome, and duplicates are not stored.
//   - I16: A queue's counters are consistent with each other.
//   - I17, I19: All replicas have the same state after the same command, and recover that state after a restart.
//   - I18: Each term has one leader. Terms and indexes never decrease within a process, and session numbers never decrease at all. No node
//     votes before it has data.
//   - I20: Once a binding change has returned, publishes on every node are routed by it.
//   - I21: After a fault, every process works again.
//   - I23: No message of a deleted queue appears in a new queue with the same name.
//   - I28: A durable job gets the same key, the same value of a step, and either its signal or its timeout, in every run.
//   - I30: A committed step is not executed by a run that began after the commit, unless its delivery had failed on the way.
//   - I31: If Signal returned nil, the job sees that value. After ErrTooLate it sees the timeout, and after ErrConflict another value.
//     ErrNotFound comes only once the job has ended.
//   - I32: No sleep or timeout ends more than 100 ms early. This is judged until a clock is stepped.
//   - I33: Every durable job ends.
//   - I34: No two handlers with live contexts have one job, and a client that is cut off ends its handlers within 3/4 of the lease. A
//     suspended process has until it runs again. If a power cut has undone a delivery of a single process, its handler has 3/4 of the
//     lease.
//   - I35: The jobs of a lost client run elsewhere within 1.25 leases, counted from the loss or from the last restart or election that
//     renews its lease. They may start later only by the documented waits of suspects in their queue.
//   - I36: A process that is entitled to its session loses no handler and no connection, and none of its jobs runs twice.
//   - I37: A confirmed pause of a message group, and its confirmed limits, hold until they are lifted.
//   - I38: A Work never starts a job that it still runs.
//   - I39: No sound job dies or starves of the fault of another job or worker. After a release that crashes by itself, sound jobs are not
//     blamed, and run within two minutes of its rollback.
//   - I40: Such a fault is logged and listed as a problem within five minutes, and is gone five minutes after its end. Healthy jobs cause
//     no problem.
//   - I41: The other nodes name a sick node, and within a minute confirm in at most twice their usual time. It costs no job an attempt. It
//     is replaced only for an unusable disk, and never with the only copy of a queue.
//   - I42: A paused schedule does not run, and a rescheduled job waits for its new time.
//   - I43: A finished job keeps its attempts, errors and result, unless a fault has taken disk space or memory since.
//   - I44: Under a steady load, the heap, the goroutines, the open files, the directory and the bytes that an open reads level off.
//   - I45: A plain Subscribe loop ends only with its broker or client, and gets messages again after each fault.
//   - I46: A message whose handler does not fail it gets one failure at most for each holder that was killed or could be taken for dead.
//   - I47: An ack that returned nil holds, unless that happens to its process first, or it falls into an outage that ends in a revival.
//     Once its process has shut down without an error, only a revival undoes it.
//   - I48: A shortage of file descriptors or inodes ends no process, and fails no liveness probe. A node names it as a problem.
//   - I49: A node that finds its data stale or corrupt calls Config.OnFailure, if it has one. Its calls then give ErrStorage, it is not
//     live, and Shutdown returns.
//   - I50: While the network is broken, the entitled nodes serve within 15 s, and all nodes within 5 s of the repair.
//   - I51: A problem names each link that needs a relay, and no other. After the repair it goes, and the link is used again.
//   - I52: A confirmed message reaches an exclusive queue, unless its publisher's node crashes or reports it at Close, or the queue ends. A
//     queue that delivers past a gap ends within 2 s, and one that a publish does not find has ended.
//   - I53: A confirmed transient message reaches a replicated queue, unless its publisher's node crashes or reports it at Close, or the
//     queue is revived first. A crash loses only the last ones. A Close that gives ErrStorage counts as a crash.
//   - I54: The messages of I52 and I53 come once, and in the order of their publisher, or of a client while it keeps its server. A dead
//     letter into or out of an exclusive queue may come twice.
//   - I55: The exclusive queues of a node that is entitled to its session do not end, also behind a relay.
//   - I56: With FastTransient, such a node confirms each transient publish within 1 s, unless a fault takes disk space or memory. In an
//     episode in which a client has lost an exclusive queue, it has 4 s.
//   - I57: Durable publishes and dead letters go on before the lease of an absent owner has ended.
package history
