package topology

import (
	"errors"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Reconciliation makes a topology match a list of declarations. The caller sets the first four fields, and Apply sets the others.
type Reconciliation struct {
	Pruning model.Pruning
	Version model.Version
	DryRun  bool // no Answer is needed
	// KeepUsed keeps the pruning from deleting an AutoDelete exchange that is declared, or is the source of a declared binding.
	KeepUsed bool

	model.Reconciled
	Answer   []byte              // Reconciled, encoded
	Updated  []model.QueueDef    // the updated queues, as they are afterwards
	Replaced []model.Declaration // the updated exchanges, as they were before
}

// Apply is like Topology.DeclareCounted, but it prunes first, and updates the declarations that differ. Pruning comes first because it
// makes room under the limits.
func (c *Reconciliation) Apply(had *Topology, ds []model.Declaration, each func()) (next *Topology, created []model.QueueDef, err error) {
	c.Reconciled = model.Reconciled{}
	c.Answer = nil
	c.Updated = nil
	c.Replaced = nil
	if err := model.CheckEach(ds, each, model.ValidateDeclarations); err != nil {
		return had, nil, err
	}
	c.Newer = had.newerThan(c.Version)
	if c.Newer != 0 {
		c.Answer = wire.AppendUvarint(model.AppendDifferences(nil, nil, each), c.Newer)
		return had, nil, nil
	}
	gone := had.undeclared(c.Pruning, ds, each)
	var kept map[string]bool
	if c.KeepUsed && len(gone) > 0 {
		kept = usedExchanges(ds, each)
	}
	next, _, err = had.removeKeeping(gone, kept, each)
	if err != nil {
		return had, nil, err
	}
	_, _, pruned := next.Size()
	missing := make([]model.Declaration, 0, len(ds)) // allocated at once, since growing a long slice copies it without a pause
	c.Differences = make([]model.Difference, 0, len(ds)+len(gone))
	for _, d := range ds {
		model.CountEffort(d, each)
		var differs *engine.PreconditionError
		switch err := next.Missing([]model.Declaration{d}); {
		case errors.As(err, &differs):
			next, err = c.update(next, d)
			if err != nil {
				return had, nil, err
			}
			c.Differences = append(c.Differences, model.Difference{Kind: model.Updated, Declaration: d, Fields: differs.Fields})
			if x, ok := d.(route.Exchange); ok && x.Delayed {
				missing = append(missing, d) // for its delay queue
			}
		case err != nil: // Declare reports any problem other than its absence
			missing = append(missing, d)
			c.Differences = append(c.Differences, model.Difference{Kind: model.Created, Declaration: d})
		}
	}
	next, created, err = next.DeclareCounted(missing, each)
	if err != nil {
		return had, nil, err
	}
	next, err = next.withVersion(c.Version)
	if err != nil {
		return had, nil, err
	}
	_, _, before := had.Size()
	_, _, bytes := next.Size()
	if bytes > max(before, route.MaxBindingBytes) {
		return had, nil, route.TooMany("the declarations", route.MaxBindingBytes, "bytes for all bindings")
	}
	for _, d := range gone {
		each()
		c.Differences = append(c.Differences, model.Difference{Kind: model.Removed, Declaration: d})
	}
	if !c.DryRun {
		c.Answer = model.AppendDifferences(make([]byte, 0, int(before+bytes-2*pruned)+64*len(c.Differences)), c.Differences, each)
	}
	return next, created, nil
}

// usedExchanges returns the names of the exchanges in ds, and of the sources of its bindings.
func usedExchanges(ds []model.Declaration, each func()) map[string]bool {
	used := map[string]bool{}
	for _, d := range ds {
		each()
		switch d := d.(type) {
		case route.Exchange:
			used[d.Name] = true
		case route.Binding:
			used[d.Exchange] = true
		}
	}
	return used
}

// update returns t with d in place of the declaration of that name.
func (c *Reconciliation) update(t *Topology, d model.Declaration) (*Topology, error) {
	switch d := d.(type) {
	case route.Exchange:
		change := t.edit()
		before, err := change.routes.UpdateExchange(d)
		c.Replaced = append(c.Replaced, before)
		return change.done(), err
	case model.Settings:
		have, _ := t.Named(d.Name)
		next, _, err := t.Update(d.Inherit(have.Settings))
		c.Updated = append(c.Updated, next.QueuesOf(d.Name)...)
		return next, err
	case model.Schedule:
		return t.UpdateSchedule(d)
	}
	return t, model.NotDeclaration(d) // a binding cannot differ: it exists or not
}

// undeclared returns the bindings and schedules that p removes. A queue that is deleted automatically belongs to the running program that
// declared it, so the bindings to it are kept unless ds declares the queue.
func (t *Topology) undeclared(p model.Pruning, ds []model.Declaration, each func()) (gone []model.Declaration) {
	if !p.On {
		return nil
	}
	bindings, queues, schedules := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, d := range ds {
		model.CountEffort(d, each)
		switch d := d.(type) {
		case route.Binding:
			kind, _ := t.Kind(d.Exchange)
			bindings[string(d.Identity(nil, kind))] = true
		case model.Settings:
			queues[d.Name] = true
		case model.Schedule:
			schedules[d.Name] = true
		}
	}
	for d := range t.Bindings {
		model.CountEffort(d, each)
		q, _ := t.Queue(d.Queue)
		kind, _ := t.Kind(d.Exchange)
		foreign := (q.Transient || q.DeleteOnCancel || q.Expires != 0) && !queues[d.Queue]
		if !foreign && strings.HasPrefix(d.Queue+d.Destination, p.Prefix) && !bindings[string(d.Identity(nil, kind))] {
			gone = append(gone, d)
		}
	}
	for s := range t.Schedules {
		if strings.HasPrefix(s.Name, p.Prefix) && !schedules[s.Name] {
			gone = append(gone, s.Schedule)
		}
	}
	return gone
}
