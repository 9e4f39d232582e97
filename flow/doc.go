// Package flow runs jobs that wait for other jobs: chains, fan-out with fan-in, any acyclic graph, and batches of up to a million jobs with
// callbacks.
//
//	id, err := flow.Start(ctx, b, flow.Flow{Steps: []flow.Step{
//		flow.NewStep("fetch", Fetch, url),
//		flow.NewStep("resize", Resize, 800, "fetch"),
//		flow.NewStep("scan", Scan, rules, "fetch"),
//		flow.NewStep("publish", Publish, album, "resize", "scan"),
//	}})
//
// A step is an ordinary job of a bourse.Kind. The handlers of its queue run it, with the queue's retries, limits and dead-lettering. The
// broker stores the whole flow, and holds each step back until the steps before it have ended. The commit of the last of their acks
// releases the step exactly once, even across crashes. No process has to stay up to drive a flow.
//
// Like any job, a step may run more than once, so its handler must be idempotent. A handler reads the results of earlier steps with Result
// and Results, and extends its flow with Add. After a failure, Retry and Skip continue a flow, or Flow.OnFailure undoes its work.
//
// All functions work with a broker in memory, on disk, behind package remote or in a cluster, and may be called concurrently. Beside their
// own errors they return bourse.ErrClosed, ErrStorage, ErrNoQuorum and ctx.Err(). docs/topics/flows.md is the manual.
//
// # Permissions
//
// A client of package remote needs these, if its server has ServerOptions.Authorize:
//
//   - To add a step, Publish on its queue, and in a handler also Consume on the queue of the running step.
//   - To continue or close a Batch, Publish on each of its queues. For a Batch without jobs, any queue counts.
//   - To read a flow or wait for it, Publish or Consume on one of its queues. A Replay of its dead letters needs that too.
//   - To see the result or error of a step, that permission on the queue of the step, and for Reason.Error on each queue. Otherwise the
//     text is "(withheld by bourse)". The worker of a callback, or of a step that follows others, gets all results of its flow.
//   - For Cancel, Retry and Skip, Publish or Consume on each of its queues, but nothing on those that hold its dead letters.
//
// Deleted queues do not count, and a flow whose queues were all deleted needs Administer.
package flow
