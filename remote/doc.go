// Package remote lets a process use a broker that runs in another process, through the same *bourse.Broker. Kinds, Work, Status, package
// admin and traces work unchanged. It needs only the standard library, so a worker does not link Dragonboat, the Raft library, even if its
// servers are a cluster.
//
// Processes on one host share a directory, as they would an SQLite database:
//
//	b, err := remote.Share(ctx, bourse.Options{Dir: "data"})
//
// Across hosts, a process that has a broker serves it, and the others dial it with a token from NewToken:
//
//	srv, err := remote.NewServer(b, remote.ServerOptions{Secret: secret})
//	err = srv.Serve(listener) // until srv.Shutdown or b.Close
//
//	b, err := remote.Dial(ctx, "jobs.internal:7001", remote.Options{Token: token})
//
// # When a connection or a server is lost
//
// Calls wait for a server until their context ends, and are sent again if necessary. A resent publish is stored once, unless its queue was
// deleted and declared again meanwhile. A short interruption affects nothing else, even if the server restarts or the client moves to
// another node. If it lasts for more than about half of ServerOptions.Lease, the contexts of the running handlers are cancelled, their acks
// are refused, and their jobs are requeued. Work and Subscription then go on in a new session. Only a subscription whose end is a fence
// ends, with ErrDisconnected; see bourse.Subscription.
//
// The publishes of one client keep their order, except that one which is blocked may be overtaken by those to other destinations. Other
// calls that are in flight when a session ends are resent too, with these results:
//
//   - AckSync, AckAndPublish and Inbox.Done are applied once. If the lease ends first, the error is ErrUnknownOutcome: either the call has
//     committed, or the job is redelivered.
//   - Cancel, Abort, Promote, Reschedule and Edit return ErrUnknownOutcome if the message is gone or has changed by then.
//   - Submit and SubmitBatch store once, but after a change of servers Duplicate may be false for a duplicate.
//   - The results of Purge, Replay and Reconcile leave out what the first attempt did.
//   - Backup is not resent once it has written anything, and fails with ErrDisconnected.
//
// With WorkOptions.AutoExtend, the ack deadline of a client over TCP is at least 1.5 leases, so its jobs outlast the search for a server.
// After a restart, no ack deadline passes until half a lease after the client is back. Of several restarts or changes of a queue's leader
// in a row, the first three each start the lease anew. Single active and exclusive consumers keep their place, and message groups their
// holds. The deliveries of transient messages and exclusive queues end with the session.
//
// A client counts the time in which its machine slept against its lease. On systems other than Linux, a clock that is set forward counts as
// sleep.
//
// # Other differences from one process
//
//   - A call whose context ends waits up to 250 ms to learn whether it has taken effect.
//   - Without a server, Check and Inbox wait until Close, and settling a delivery of Get waits until the session ends. Use their forms with
//     a context.
//   - A consumer prefetches up to 4 MiB, and requeues messages that have waited for two thirds of their ack deadline.
//   - A Work that is stopped while its server is unreachable waits for up to 3/4 of the lease if it still has acks to deliver.
//   - A client's exclusive queue is locked against other clients, but not against the server's own Broker. After a move to another node,
//     declaring it again fails with bourse.ErrLocked until the old session has ended.
//
// docs/topics/remote.md is the manual.
package remote
