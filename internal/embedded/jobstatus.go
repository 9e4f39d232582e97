package embedded

import (
	"context"
	"strings"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
)

func (b *Broker) Track(ctx context.Context, queue, id string, durable bool) (backend.Tracked, error) {
	t, holder, err := b.track(ctx, queue, id)
	if err == nil && durable && t.Tracks && t.Found && t.Final() {
		err = holder.Fsync.Await(ctx, t.At)
	}
	return t, err
}

func (b *Broker) Watch(ctx context.Context, queue, id string, done func(backend.Tracked, error)) backend.Abandoner {
	t, holder, err := b.track(ctx, queue, id)
	if err != nil || !t.Tracks || !t.Found {
		done(t, err)
		return backend.Completed{}
	}
	return holder.Jobs.Watch(t.QueueID, id, done)
}

// track asks every shard of the queue, because a message's shard may depend on its message group, which the caller does not give.
func (b *Broker) track(ctx context.Context, queue, id string) (best backend.Tracked, holder *replica.Replica, err error) {
	if err := ctx.Err(); err != nil {
		return best, nil, err
	}
	all, err := b.findAllMessages(ctx, queue)
	if err != nil {
		return best, nil, err
	}
	knowsAll := true
	for _, q := range all {
		t, err := q.replica.Jobs.Track(ctx, q.def.ID, id)
		if err != nil {
			return t, nil, err
		}
		knowsAll = knowsAll && t.KnowsAll
		if holder == nil || supersedes(&t, &best) {
			best = t
			holder = q.replica
		}
	}
	best.KnowsAll = knowsAll && b.Replicas.Overlay(best.QueueID) == nil
	if best.Found && best.Fate != 0 && b.ofEarlierFlow(ctx, id, best.At+best.Offset) {
		best.Found = false
	}
	return best, holder, nil
}

// ofEarlierFlow reports whether an outcome belongs to an earlier flow with the same ID. That is so if id names a step that has not run, in
// a flow that began after the job had ended. ended is a wall-clock time. If the flows cannot be read, the result is false.
func (b *Broker) ofEarlierFlow(ctx context.Context, id string, ended model.Instant) bool {
	flow, step, ok := strings.Cut(id, "/")
	parking := b.Replicas.Of(model.ParkingID)
	if !ok || parking == nil || !parking.Flows.MayExist() || parking.Log.AwaitCurrent(ctx) != nil {
		return false
	}
	r, err := parking.Flows.Get(ctx, backend.FlowQuery{ID: flow, Steps: &model.StepQuery{Names: []string{step}}})
	return err == nil && len(r.Page.Steps) > 0 && ended < r.Flow.Began+r.Offset && !r.Page.Steps[0].State.Ran()
}

// supersedes reports whether t takes precedence over other: a message in the queue over a recorded outcome, and otherwise the later one.
func supersedes(t, other *backend.Tracked) bool {
	switch {
	case !t.Found || !other.Found:
		return t.Found
	case (t.Fate == 0) != (other.Fate == 0):
		return t.Fate == 0
	case t.Fate == 0:
		return t.Arrived+t.Offset > other.Arrived+other.Offset
	}
	return t.At+t.Offset > other.At+other.Offset
}
