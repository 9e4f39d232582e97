package flowtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

const blockedQueue = "plain"

// Block declares Queues and pauses one, so that flows get only half way.
func Block(ctx context.Context, b *bourse.Broker) error {
	if err := b.Declare(ctx, declarations()...); err != nil {
		return err
	}
	return b.Pause(ctx, blockedQueue)
}

// Unblock undoes Block.
func Unblock(ctx context.Context, b *bourse.Broker) error { return b.Resume(ctx, blockedQueue) }

// AwaitBlocked returns when some steps are done, and some wait behind the queue that Block has paused. A few seeds never get there.
func AwaitBlocked(ctx context.Context, b *bourse.Broker) error {
	repeat(ctx, func() bool {
		page, _ := flow.List(ctx, b, flow.ListOptions{State: flow.Running})
		blocked, err := b.QueueStatsContext(ctx, blockedQueue)
		return err == nil && blocked.Ready >= 3 &&
			slices.ContainsFunc(page.Flows, func(s flow.Status) bool { return s.Counts.Done > 0 && s.Counts.Waiting > 0 })
	})
	return ctx.Err()
}

// Finish unblocks the run, runs the rest of it on b alone, and returns what Check finds wrong.
func (r *Run) Finish(ctx context.Context, b *bourse.Broker) error {
	if err := Unblock(ctx, b); err != nil {
		return err
	}
	defer r.Serve(ctx, b, 0, 1)()
	if !repeat(ctx, func() bool { return r.Finished(1) }) {
		page, err := flow.List(context.WithoutCancel(ctx), b, flow.ListOptions{State: flow.Running})
		return errors.Join(fmt.Errorf("flows are left waiting: %+v", page.Flows), err)
	}
	if report := r.Check(ctx, b); len(report.Wrong) > 0 {
		return errors.New(strings.Join(report.Wrong, "\n"))
	}
	return nil
}
