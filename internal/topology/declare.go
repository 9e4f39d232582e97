package topology

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Declare makes all of ds exist, or changes nothing. It creates what is missing, and requires what exists to be equal. ds may be in any
// order. It returns t itself if everything existed. created lists the new queues, in the order of ds.
//
// The first refusal decides the error: an *InvalidError, a *PreconditionError with every field that differs, ErrNoExchange or ErrNotFound
// for an end of a binding that does not exist, or ErrTooMany at a limit.
func (t *Topology) Declare(ds []model.Declaration) (next *Topology, created []model.QueueDef, err error) {
	return t.DeclareCounted(ds, func() {})
}

// DeclareCounted is Declare, and calls each for every unit of its work.
func (t *Topology) DeclareCounted(ds []model.Declaration, each func()) (next *Topology, created []model.QueueDef, err error) {
	if err := model.CheckEach(ds, each, model.ValidateDeclarations); err != nil {
		return t, nil, err
	}
	change := t.edit()
	for _, d := range ds {
		model.CountEffort(d, each)
		switch d := d.(type) {
		case route.Exchange:
			err = change.routes.AddExchange(d, change.limits.Exchanges)
			if err == nil && d.Delayed {
				err = change.addDelayQueue(d.Name)
			}
		case model.Settings:
			err = change.addQueue(d.WithDefaults())
		case model.Schedule:
			err = change.addSchedule(d.WithDefaults())
		}
		if err != nil {
			return t, nil, err
		}
	}
	for _, d := range ds {
		if b, ok := d.(route.Binding); ok {
			model.CountEffort(d, each)
			if err := change.routes.AddBinding(b, change.limits.Bindings); err != nil {
				return t, nil, err
			}
		}
	}
	return change.done(), change.created, nil
}

// Remove makes sure that none of ds exists. Removing what does not exist is not an error, and if nothing changes, the result is t itself.
// Removing an exchange also removes the bindings from and to it, and removing a queue those to it. Exchanges, queues and schedules are
// found by name, and bindings by all their fields. removed lists the removed queues, in the order of ds.
func (t *Topology) Remove(ds []model.Declaration) (next *Topology, removed []model.QueueDef, err error) {
	return t.RemoveCounted(ds, func() {})
}

// RemoveCounted is Remove, and calls each for every unit of its work.
func (t *Topology) RemoveCounted(ds []model.Declaration, each func()) (next *Topology, removed []model.QueueDef, err error) {
	return t.removeKeeping(ds, nil, each)
}

// removeKeeping is RemoveCounted, but the AutoDelete exchanges in kept outlast their last binding.
func (t *Topology) removeKeeping(ds []model.Declaration, kept map[string]bool, each func()) (*Topology, []model.QueueDef, error) {
	if err := model.CheckEach(ds, each, model.ValidateRemovals); err != nil {
		return t, nil, err
	}
	change := t.edit()
	change.routes.Each = each
	change.routes.Kept = kept
	for _, d := range ds {
		model.CountEffort(d, each)
		switch d := d.(type) {
		case route.Exchange:
			change.routes.RemoveExchange(d.Name)
		case model.Settings:
			change.removeQueue(d.Name)
		case route.Binding:
			change.routes.RemoveBinding(d)
		case model.Schedule:
			change.removeSchedule(d.Name)
		}
	}
	return change.done(), change.removed, nil
}

// Missing returns nil if all of ds exist exactly as given, and else an error for the first that does not. If it differs, the error is that
// of Declare. If it does not exist, the error is ErrNotFound, or ErrNoExchange for an exchange.
func (t *Topology) Missing(ds []model.Declaration) error {
	for _, d := range ds {
		var err error
		switch d := d.(type) {
		case route.Exchange:
			err = t.MissesExchange(d)
		case model.Settings:
			have, ok := t.Named(d.Name)
			err = errtext.Errorf("queue %q: %w", d.Name, engine.ErrNotFound)
			if ok {
				err = d.WithDefaults().Compare(have.Settings)
			}
		case route.Binding:
			err = t.MissesBinding(d)
		case model.Schedule:
			have, ok := t.Schedule(d.Name)
			err = errtext.Errorf("schedule %q: %w", d.Name, engine.ErrNotFound)
			if ok {
				err = d.WithDefaults().Compare(have.Schedule)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// IsLong reports whether declaring or removing ds takes so long that it should be prepared in steps.
func (t *Topology) IsLong(ds []model.Declaration, removes bool) bool {
	n := 0
	for i := 0; i < len(ds) && n <= longChange; i++ {
		n += model.Effort(ds[i])
		if !removes {
			continue
		}
		switch d := ds[i].(type) {
		case route.Exchange:
			n += t.BindingsOf(d.Name) + t.BindingsTo(route.Binding{Destination: d.Name}, longChange)
		case model.Settings:
			n += t.BindingsTo(route.Binding{Queue: d.Name}, longChange) + len(t.QueuesOf(d.Name))
		}
	}
	return n > longChange
}

// PruningIsLong is IsLong for a pruning, which looks at all bindings.
func (t *Topology) PruningIsLong() bool {
	_, bindings, bytes := t.Size()
	return int64(bindings)+bytes>>7 > longChange
}

// longChange is the number of units of work above which a change is worth preparing before its command is proposed.
const longChange = 1024
