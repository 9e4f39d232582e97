// Package client is the backend whose queues are in another process. It keeps a session with one server at a time, and hides the loss of a
// connection, a session or a server as far as that is safe:
//
//   - After a lost connection the session resumes, and nothing else notices (package link).
//   - After a lost session, unanswered requests are sent again in order. A publish carries a stamp, so it is stored once. The other calls
//     are idempotent, or report an unknown outcome.
//   - Consumers with a lease are claimed in the next session, and their settlements are sent again. If the lease runs out first they end,
//     before a queue can give their deliveries to others. Other consumers end with their session. Package pool then attaches new ones.
//
// Client.run is the goroutine that connects. Each session adds a writer, the reader of its connection and, if there are several servers,
// session.follow. The reader calls the listeners of consumers without holding a lock. The lock order is Client.mu or consumer.mu, and then
// the link's.
//
// Files:
//   - client.go: the Client and its health
//   - close.go: Shutdown and Close, and the publishes that they drop
//   - idle.go: stopping without a server when nothing would be lost
//   - connect.go, search.go, handshake.go: choosing a server and reconnecting; dialling servers side by side; the handshake with one
//   - hangtimeout.go: how long an attempt may hang while a lease is running out
//   - tokens.go, tokensource.go: replacing the token before it expires and after a refusal; calling the user's function for that
//   - followleader.go: moving to the leader of the queue that gets most publishes
//   - session.go, frames.go, lease.go: starting and ending a session; its incoming frames; renewing its lease
//   - requests.go: sending, resending, cancelling and answering requests
//   - overtake.go: the requests that overtake large messages; deliveries that were extended on their way
//   - rpc.go: making a call and waiting for its result
//   - budget.go: keeping calls that block from using up the budget that consumers need
//   - publish.go, bodycopy.go: publishes and their stamps; the copy of a body that may have to be resent
//   - calls.go, stats.go: declarations, queries and maintenance; statistics, with and without a context
//   - groupstats.go, groupcontrol.go: the statistics of message groups; their pauses and limits
//   - jobproblems.go: telling the server about the job problems of this process
//   - awaitqueue.go: waiting for a queue to be declared
//   - declare.go: leaving out the settings of JobQueue that a server lacks
//   - topology.go: the cached copy of the server's topology
//   - jobs.go: waiting for a job, its progress, and finished jobs
//   - journal.go: the journals and signals of durable jobs
//   - records.go: the records of jobs, and large values
//   - flows.go: the calls of package flow
//   - schedules.go: telling a restarted server which schedules this process has declared
//   - identity.go: noticing another broker, and keeping from it what was meant for the earlier one
//   - consumerlease.go, claim.go: consumers that outlive their session, and their calls; carrying them to the next one
//   - ledger.go, sync.go: the deliveries and settlements that a claim names; learning that those are durable
//   - relay.go: the leases of the clients of a server in this process
//   - leaseclock.go, suspended_linux.go, suspended_other.go: the time of leases, which includes suspensions of the machine
//   - consumer.go, prefetch.go, settle.go: the life of a consumer; its prefetched deliveries; acks and nacks
package client
