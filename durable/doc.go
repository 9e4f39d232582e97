// Package durable lets a job remember its finished steps, sleep for days, and wait for a signal such as a webhook or an approval.
//
// A crash between the effect of a step and its commit repeats the step. So each step must be safe to run twice, which [Run.Key] helps with.
// Once a step is committed, it does not run again after a retry, a crash, a deploy, a failover or a replay.
//
//	onOrder := order.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, o Order) error {
//		charge, err := durable.Step(ctx, r, "charge", func(ctx context.Context) (string, error) {
//			return pay(ctx, o, r.Key("charge"))
//		})
//		if err != nil {
//			return err
//		}
//		approved, err := durable.Await[bool](ctx, r, "approval", 72*time.Hour)
//		if errors.Is(err, durable.ErrTimeout) || err == nil && !approved {
//			return refund(ctx, charge, r.Key("refund"))
//		}
//		return err // also when the job is suspended
//	}))
//
//	err = durable.Signal(ctx, b, "orders", id, "approval", true)
//
// The job stays an ordinary job, with a journal that its queue keeps. Its handler runs from the top after each failure and each wake-up,
// and finished steps return their stored values. Steps are found by name, not by position, so the code may change between two runs; see
// [Version]. A job that loops calls [Continue]. A suspended job holds no goroutine and no slot. bourse.Status and bourse.Browsed show the
// journal.
//
// docs/durable.md says how durable jobs work with the settings of a queue. For steps that run in parallel, use package flow.
package durable
