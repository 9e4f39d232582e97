// Package backend is the interface between the API and the place where queues live. Package embedded implements it in this process, and
// package remote over a connection.
//
// A Backend carries four kinds of traffic, in addition to an operator's calls (Maintainer):
//   - Propose (Proposer): a publish or a declaration, and its outcome. Requests name exchanges and queues; the backend routes and encodes.
//   - Consume (Source, Consumer, Listener): deliveries within the prefetch one way, acks the other, and events such as an abort.
//   - Query (Querier): a page of messages, a status or statistics, answered where the state is.
//   - Follow (Follower): the current declarations.
//
// All methods may be called concurrently. Arguments and results are plain values that survive being copied: no functions, and no pointers
// into a state machine. The exceptions are what an implementation keeps on the caller's side: contexts, a Consumer with its channels and
// its Listener, a Confirm, a payload.Slab and the writer of Backup. A model.Instant is on the broker's clock (clock.Keeper.Now).
//
// Errors must keep their text and still match with errors.Is and errors.As: the sentinels and types of this package and of package engine,
// and the errors of a context. An error of a Proposer means that nothing was changed, unless it matches engine.ErrUnknownOutcome or is a
// RejectedError with Stored > 0. So a call that may have taken effect, as when a connection breaks, must return ErrUnknownOutcome.
//
// Files:
//   - backend.go: Backend and Follower
//   - propose.go, confirm.go: publishes and declarations; the outcome of an asynchronous publish
//   - messageids.go: generating the IDs of messages
//   - consume.go: consumers, deliveries, acks and events
//   - abandoned.go: forgetting the withdrawn deliveries that a consumer is done with
//   - largebodies.go: reading a large delivery for a server, within the budget of package outbound
//   - unacked.go: the ack deadline of a delivery, for the AMQP listener
//   - awaited.go: counting the waits for queues that are not declared
//   - handlers.go: the context of a handler, whose publishes pass the limits
//   - localview.go: queries that must answer without a quorum
//   - within.go: waiting with a context for a call that takes none; saying why a wait has ended
//   - query.go, stats.go: browsing and status; statistics and health
//   - wanted.go: telling a Browse which messages its caller looks for
//   - deadletterqueues.go: which queues receive dead letters
//   - parkedaccess.go, parkedview.go: who may have a parked message; queries and changes that leave out the others
//   - groupstats.go, groupcontrol.go: the statistics of message groups; their pauses and limits
//   - maintenance.go: changing single messages, replaying dead letters, backup and compaction, changing the members
//   - reservestop.go: the permission to stop a node
//   - jobs.go: the outcome of each publish; waiting for a job; finished jobs
//   - jobsearch.go, jobfilter.go, jobbody.go: searching and erasing the records of jobs; which jobs match; searching their bodies
//   - tracer.go: telling a test which process holds a message
//   - signals.go: the signals and values of package durable
//   - jsonvalues.go: encoding the values of users, and finding the fields that JSON leaves out
//   - flows.go, flowroom.go: the calls of package flow; those that wait at full queues
//   - clients.go: acting for clients in other processes
//   - leases.go, identity.go: the consumers of such clients, which outlive their server; telling brokers apart
//   - outboxes.go: the metrics of package outbox
//   - hooks.go: how other packages reach what the types of package bourse do not export
//   - errors.go: the errors that package engine does not define
package backend
