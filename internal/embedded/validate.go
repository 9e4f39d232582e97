package embedded

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

func (b *Broker) checkMessage(m *model.Message) error {
	return m.CheckToStore(b.opts.MaxBodyBytes, b.Clock)
}

func (b *Broker) BodyLimit() int { return b.opts.MaxBodyBytes }

// awaitTime waits, if m has a Delay, until this node knows the cluster time, from which the delay counts.
func (b *Broker) awaitTime(ctx context.Context, m *model.Message) error {
	if m.Delay > 0 && b.Mode.Joining() {
		return b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx))
	}
	return nil
}

// needSettings waits until this node takes calls. It returns nil once all replicas can read ds, and the cluster has the nodes that they ask
// for. It clears in ds the settings of bourse.JobQueue that the cluster cannot have yet.
func (b *Broker) needSettings(ctx context.Context, ds []model.Declaration) error {
	if !b.Replicas.SeparateLogs {
		return nil
	}
	if err := b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx)); err != nil {
		return err
	}
	need := func(s *model.Setting) error { return b.Mode.Need(ctx, s.Since, "Queue."+s.Name) }
	lacks := func(s *model.Setting) bool { return s.Since != "" && errors.Is(need(s), engine.ErrInvalid) }
	if omitted := model.OmitOptional(ds, lacks); omitted != nil {
		b.Log.Info("JobQueue goes without settings that the cluster lacks; after its upgrade, Update adds them", "settings", omitted)
	}
	for _, d := range ds {
		q, ok := d.(model.Settings)
		if !ok {
			continue
		}
		if err := b.Replicas.CheckReplicas(ctx, &q); err != nil {
			return err
		}
		for _, s := range q.Gated() {
			if err := need(s); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPlacement is needSettings, and also refuses new queues that the engine cannot hold.
func (b *Broker) checkPlacement(ctx context.Context, ds []model.Declaration) error {
	if !b.Replicas.SeparateLogs {
		return nil
	}
	if err := b.needSettings(ctx, ds); err != nil {
		return err
	}
	for _, d := range ds {
		q, _ := d.(model.Settings)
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

// checkSchedules validates the run times of the schedules in ds, and checks their messages against this node's limits.
func (b *Broker) checkSchedules(ctx context.Context, ds []model.Declaration) error {
	if err := b.refuseMisreadCron(ctx, ds); err != nil {
		return err
	}
	for _, d := range ds {
		s, ok := d.(model.Schedule)
		if !ok {
			continue
		}
		if s.HasWithheldMessage() {
			return errtext.Errorf("%s: %w", s.Title(), model.WithheldError("Schedule.Message"))
		}
		if err := b.checkOverlapQueue(&s, ds); err != nil {
			return err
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

// refuseMisreadCron returns the error of cron.Misread for an expression in ds, unless its schedule is stored with it.
func (b *Broker) refuseMisreadCron(ctx context.Context, ds []model.Declaration) error {
	for i, d := range ds {
		s, _ := d.(model.Schedule)
		misread := cron.Misread(s.Cron)
		if misread == nil {
			continue
		}
		if _, known := b.Routes.Load().Schedule(s.Name); !known { // a node that has just started may not know it yet
			if err := b.Replicas.AwaitCurrent(ctx); err != nil {
				return err
			}
		}
		t := b.Routes.Load()
		keepCronSpelling(t, ds[i:i+1])
		s, _ = ds[i].(model.Schedule)
		if have, _ := t.Schedule(s.Name); have.Cron != s.Cron {
			return misread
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
