// Package identity decides what "the same job" is, for durable.Run.Key, the outbox's Once and the Inbox.
//
//	How the handler comes to be called                   Run.Key    Once
//	a retry, a wake-up, a crash, a failover              the same   the same
//	a replayed dead letter, flow.Retry of a step         the same   the same (1)
//	a restore, an import, a repair (3)                   the same   the same
//	a new job with the ID of a finished one              another    another (2)
//	a copy that a handler publishes                      another    another (2)
//	each run of a schedule, each queue of a fan-out      another    another
//	durable.Continue                                     another    another
//	each end of a flow that has ended more than once     the same   another
//	a row of the outbox that was relayed twice           another    the same
//
// Three cases need a note:
//
//  1. For a unique job from outside the outbox, Once fails if any run of it is recorded.
//  2. An ID that comes to a queue again is the same job, unless it has a new row of the outbox, a new run of a flow, or a unique Kind.
//  3. A repair renumbers the messages behind one that it has lost. That changes Run.Key for those that have committed nothing yet.
//
// The manual promises each difference between the two. Run.Key belongs to one message in one queue. Once also recognises the duplicates
// that a publisher or a relay makes, so it goes by what the message says about itself.
//
// Services and databases store the results, and jobs outlive releases, so no formula ever changes. To tell more jobs apart, a release
// changes the message so that the old formula does (AsCopy), or keeps the old record and adds others (End.Key, OriginKey).
//
// # Files
//
//   - keys.go: the formulas
//   - unique.go: the ID of a unique job, and the queues that take one
//   - headers.go: the headers that identify a job, and those of a copy
//   - end.go: the ends of a flow
//   - doc.go: this overview
package identity
