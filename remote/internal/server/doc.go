// Package server serves a backend to clients in other processes. It trusts nothing that a client sends: each request is decoded within
// limits, authorized and validated before the backend sees it.
//
// A client has a session, which outlives its connections and ends with its lease. A session has these goroutines:
//
//   - The reader, one for each connection, carries out the commands of consumers in order, and hands requests to the others.
//   - The publisher submits publishes in order. It is separate from the reader, so that backpressure does not delay acks and pings.
//   - Each call has a goroutine of its own.
//   - The sender (session.run) writes everything. It sends deliveries and events before any later answer, so a client sees the effects of
//     a call when the call returns, as with an in-process broker. It pauses while the client is behind, which bounds memory. Only
//     the frames that protocol.FeaturePieces lists are exempt from both.
//
// Server.mu and session.mu are leaf locks. The backend's listeners take session.mu, so the backend is never called while it is held.
//
// Files:
//   - server.go: listeners, sessions and shutdown
//   - handshake.go: TLS, authentication, and starting or resuming a session
//   - token.go: verifying and renewing tokens, and ending a session whose token expires
//   - session.go, sender.go: the state of a session and its reader; its sender
//   - overtake.go, transit.go: what overtakes large messages on a slow link; extending the deliveries that wait there
//   - lease.go, sessionend.go: detecting a silent client; how a session ends
//   - publish.go: the publisher
//   - calls.go: registering and running calls
//   - queuecalls.go: calls on queues and messages, and administration
//   - replay.go: replaying a batch of dead letters
//   - groupstats.go: the statistics of message groups, and who sees their IDs
//   - groupcontrol.go: the pauses and limits of message groups
//   - jobproblems.go: the job problems that clients report
//   - awaitqueue.go: waiting for a queue to be declared
//   - largeresults.go: limiting the calls with large results
//   - jobs.go: waiting for a job, its progress, and finished jobs
//   - journal.go: the journals and signals of durable jobs
//   - records.go: the records of jobs, and large values
//   - flows.go, flowcontent.go: the calls of package flow; who sees the results and errors of steps
//   - declare.go, exclusive.go: calls on the topology; exclusive queues
//   - schedules.go: withholding the messages of schedules, and putting them back
//   - consumer.go, deliver.go: attaching and closing consumers; sending their deliveries and events
//   - idle.go: telling a client that a consumer has no unacked deliveries
//   - commands.go, consumercalls.go: what a consumer may do, without an answer and with one
//   - claim.go: consumers that outlive their session
//   - waivers.go: the clients whose next session may start suspects at once
//   - intake.go: no deliveries to a client that has no connection
//   - largebodies.go: deliveries that wait for room in the broker's budget for large bodies
//   - locate.go: telling a client whether this node is near its queue
//   - operator.go: the limited session of the CLI at a node that has had no majority yet
//   - backup.go: sending a backup in pieces
//   - access.go, revoke.go: permissions; ending what has lost its permission
//   - parked.go: the further permission that a parked message needs
//   - detours.go: the permissions for delay queues, and for new routes of dead letters
//   - userid.go: the AMQP user-id of a message
package server
