package embedded

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

func (b *Broker) checkMessage(m *model.Message) error { return m.Check(b.opts.MaxBodyBytes, b.Clock) }

func (b *Broker) BodyLimit() int { return b.opts.MaxBodyBytes }

// needFields returns nil once the cluster has the features that the fields of m need, so that all replicas can read m.
func (b *Broker) needFields(ctx context.Context, m *model.Message) error {
	switch field := m.AMQPField(); {
	case field != "" && !b.hasAMQP.Load():
		err := b.Mode.Need(ctx, engine.FeatureAMQP, field) // which implies the earlier features
		b.hasAMQP.Store(err == nil)
		return err
	case m.OwnRetries():
		return b.needRetries(ctx, m, "")
	}
	return nil
}

// needRetries returns nil once all replicas can read m, which has its own retry limit or backoff. The field's name begins with prefix.
func (b *Broker) needRetries(ctx context.Context, m *model.Message, prefix string) error {
	if m.MaxRetries != 0 {
		return b.Mode.Need(ctx, engine.FeatureWorkflows, prefix+"Message.MaxRetries")
	}
	return b.Mode.Need(ctx, engine.FeatureWorkflows, prefix+"Message.Retry")
}

// needSettings returns nil once all replicas can read d.
func (b *Broker) needSettings(ctx context.Context, d model.Declaration) error {
	if q, _ := d.(model.Settings); q.GroupMaxMessages != 0 {
		return b.Mode.Need(ctx, engine.FeatureTenants, "Queue.GroupMaxMessages")
	}
	if field := model.ParityField(d); field != "" {
		return b.Mode.Need(ctx, engine.FeatureAMQPParity, field)
	}
	if field := model.AMQPField(d); field != "" {
		return b.Mode.Need(ctx, engine.FeatureAMQP, field)
	}
	if q, _ := d.(model.Settings); q.WorkflowField() != "" {
		return b.Mode.Need(ctx, engine.FeatureWorkflows, q.WorkflowField())
	}
	if s, _ := d.(model.Schedule); s.Message.OwnRetries() {
		return b.needRetries(ctx, &s.Message, "Schedule.")
	}
	return nil
}

// checkPlacement refuses queues that the engine cannot hold. In a cluster it first waits until the cluster's features are known.
func (b *Broker) checkPlacement(ctx context.Context, ds []model.Declaration) error {
	if !b.Replicas.SeparateLogs {
		return nil
	}
	if err := b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx)); err != nil {
		return err
	}
	for _, d := range ds {
		q, _ := d.(model.Settings)
		if field := anyNodeField(&q); field != "" {
			if err := b.Mode.Need(ctx, engine.FeatureAnyNode, field); err != nil {
				return err
			}
		}
		if err := b.needSettings(ctx, d); err != nil {
			return err
		}
		if err := b.Replicas.CheckReplicas(ctx, &q); err != nil {
			return err
		}
		switch {
		case q.Transient && !b.Mode.AnyNode():
			return engine.Invalid("Queue.Transient", "is set, but the engine spreads queues over instances")
		case q.Transient && !q.Exclusive && !q.AutoDelete:
			return engine.Invalid("Queue.Transient", "is set without Exclusive or AutoDelete, so the queue would never end in a cluster")
		case q.AtomicSet != "" && !b.Mode.AnyNode():
			return engine.Invalid("Queue.AtomicSet", "is set, but the engine gives each queue a log of its own")
		}
	}
	return nil
}

// anyNodeField returns the name of a setting of q for which a cluster needs engine.FeatureAnyNode, or "".
func anyNodeField(q *model.Settings) string {
	switch {
	case q.Transient:
		return "Queue.Transient"
	case q.Shards != 0:
		return "Queue.Shards"
	case q.Status.Window != 0:
		return "Queue.Status"
	case q.AtomicSet != "":
		return "Queue.AtomicSet"
	}
	return ""
}

// checkSchedules validates the run times of the schedules in ds, and checks their messages against this node's limits.
func (b *Broker) checkSchedules(ds []model.Declaration) error {
	for _, d := range ds {
		s, ok := d.(model.Schedule)
		if !ok {
			continue
		}
		if s.Cron != "" {
			b.Replicas.First.WallClock.Sync()
		}
		now := b.Now()
		tt, wrong := b.scheduler.times(s, now)
		if wrong != nil && !b.hasTimes(s) {
			return wrong
		}
		if wrong == nil && tt.After(now) == model.Never {
			return engine.Invalid("Schedule.Cron", "%q: there is no such time before the year 2262", s.Cron)
		}
		var bad *engine.InvalidError
		if err := b.checkMessage(&s.Message); errors.As(err, &bad) {
			return engine.Invalid("Schedule."+bad.Field, "%s", bad.Reason)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// hasTimes reports whether s already exists with the same cron expression and time zone. They were valid when they were declared, so they
// are accepted even if they cannot be evaluated now: programs declare their schedules at every start.
func (b *Broker) hasTimes(s model.Schedule) bool {
	have, ok := b.Routes.Load().Schedule(s.Name)
	return ok && have.Cron == s.Cron && have.TimeZone == s.WithDefaults().TimeZone
}
