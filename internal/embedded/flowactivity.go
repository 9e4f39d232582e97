package embedded

import (
	"context"
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
)

// stepActivities asks the queues of the released steps in r what those are doing, with one call for each queue. A queue that cannot answer
// leaves its steps unknown: a flow must stay readable while one of its queues is down, which is when an operator looks at it.
func (b *Broker) stepActivities(ctx context.Context, r *backend.FlowReport) ([]backend.StepActivity, error) {
	byQueue := map[model.QueueID][]int{}
	for i, s := range r.Page.Steps {
		if s.State == model.StepReleased || s.State == model.StepReplayed {
			byQueue[s.Queue] = append(byQueue[s.Queue], i)
		}
	}
	if len(byQueue) == 0 {
		return nil, nil
	}
	all := make([]backend.StepActivity, len(r.Page.Steps))
	var calls sync.WaitGroup
	for queue, indexes := range byQueue {
		holder := b.Replicas.Of(queue)
		if holder == nil {
			continue
		}
		req := replica.StepActivityRequest{Queue: queue, Flow: r.Flow.ID, Run: r.Flow.Run}
		for _, i := range indexes {
			req.Steps = append(req.Steps, r.Page.Steps[i].Name)
		}
		calls.Go(func() { // ends with the timeout of the host call, or with the broker
			for i, a := range holder.Browser.StepActivity(req) {
				all[indexes[i]] = a
			}
		})
	}
	answered := make(chan struct{})
	go func() { // ends with the calls; nothing waits for it once ctx has ended
		calls.Wait()
		close(answered)
	}()
	if _, ok := chans.Await(b.Guard.Shield(ctx), answered); !ok {
		return nil, ctx.Err()
	}
	return all, nil
}
