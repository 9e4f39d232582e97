package app

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/test/flowtest"
)

func (a *app) flows() *flowtest.Run {
	return &flowtest.Run{
		Dir: a.Plan.FlowDir, Seed: a.Plan.Seed, Graphs: a.Plan.Graphs, Pause: time.Second, Dead: a.env.Dead,
		Admit: func(ctx context.Context, graph int) {
			a.modes.await(ctx, func(m Mode) bool { return graph < m.Graphs })
		},
	}
}

// runFlows submits the flows of a slot, and runs the steps of all.
func (a *app) runFlows(ctx context.Context, slot int) {
	stop := a.flows().Serve(ctx, a.broker, slot, a.Plan.Slots)
	<-ctx.Done()
	stop()
}

// checkFlows waits until all flows have ended, and returns what the oracle finds wrong.
func (a *app) checkFlows(ctx context.Context) (steps int, _ error) {
	run := a.flows()
	for !run.Finished(a.Plan.Slots) && sleep(ctx, retryPause) {
		continue
	}
	judging, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute) // also flows that hang are described
	defer cancel()
	report := run.Check(judging, a.broker)
	if len(report.Wrong) > 0 {
		return report.Steps, errors.New(strings.Join(report.Wrong, "\n"))
	}
	return report.Steps, ctx.Err()
}
