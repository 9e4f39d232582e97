package app

import (
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse"
)

// revive revives all stopped queues that have a survivor, and returns their number.
func (a *app) revive(ctx context.Context) (int, error) {
	var queues, plans []string
	stats, err := a.broker.StatsContext(ctx)
	if err != nil {
		return 0, err
	}
	for _, queue := range stats.Cluster.Stopped {
		plan, err := a.broker.PlanRevival(ctx, queue)
		if errors.Is(err, bourse.ErrInvalid) {
			continue
		}
		if err != nil {
			return 0, err
		}
		queues = append(queues, queue)
		plans = append(plans, plan.ID)
	}
	errs := make([]error, len(queues))
	var reviving sync.WaitGroup
	for i, queue := range queues {
		reviving.Go(func() { errs[i] = a.broker.Revive(ctx, queue, plans[i]) })
	}
	reviving.Wait()
	return len(queues), errors.Join(errs...)
}

// dieIfArmed ends the process at the step of the last order DieAt.
func (a *app) dieIfArmed(step string) {
	if armed := a.dieAt.Load(); armed != nil && *armed == step {
		a.env.Exit(Exit{Reason: AtStep, Text: step})
	}
}
