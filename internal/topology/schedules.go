package topology

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

func (e *editor) addSchedule(d model.Schedule) error {
	if have, ok := e.Schedule(d.Name); ok {
		return d.Compare(have.Schedule)
	}
	if btree.Len(e.scheduleNames) >= e.limits.Schedules {
		return route.TooMany(d.Title(), e.limits.Schedules, "schedules")
	}
	e.putSchedule(d)
	return nil
}

// putSchedule adds a schedule with a new id, in place of the schedule of that name if there is one.
func (e *editor) putSchedule(d model.Schedule) {
	t := e.write()
	s := &model.ScheduleDef{ID: model.ScheduleID(t.nextID), Schedule: d}
	t.nextID++
	btree.ReplaceOrInsert(e.writeSchedules(), named[*model.ScheduleDef]{d.Name, s})
}

// UpdateSchedule replaces the schedule that has the name of d. It returns t itself if nothing changes. The error is an *InvalidError or
// ErrNotFound.
func (t *Topology) UpdateSchedule(d model.Schedule) (*Topology, error) {
	if err := d.Validate(); err != nil {
		return t, err
	}
	have, ok := t.Schedule(d.Name)
	if !ok {
		return t, errtext.Errorf("schedule %q: %w", d.Name, engine.ErrNotFound)
	}
	d = d.WithDefaults()
	if d.Compare(have.Schedule) == nil {
		return t, nil
	}
	change := editor{Topology: t}
	change.putSchedule(d)
	return change.Topology, nil
}

func (e *editor) removeSchedule(name string) {
	if _, ok := e.Schedule(name); ok {
		btree.Delete(e.writeSchedules(), named[*model.ScheduleDef]{name: name})
	}
}

// writeSchedules returns the tree of schedules, copied so that it may be changed. Nothing else copies that tree, so if two topologies share
// it, no schedule has changed.
func (e *editor) writeSchedules() *btree.Tree[named[*model.ScheduleDef]] {
	t := e.write()
	if !e.ownSchedules {
		t.scheduleNames = btree.Clone(t.scheduleNames)
		e.ownSchedules = true
	}
	return t.scheduleNames
}

// Schedule returns the schedule of that name, and whether it exists.
func (t *Topology) Schedule(name string) (model.ScheduleDef, bool) {
	s, ok := btree.Get(t.scheduleNames, named[*model.ScheduleDef]{name: name})
	if !ok {
		return model.ScheduleDef{}, false
	}
	return *s.value, true
}

// Schedules yields all schedules in the order of their names.
func (t *Topology) Schedules(yield func(*model.ScheduleDef) bool) {
	btree.Ascend(t.scheduleNames, func(s named[*model.ScheduleDef]) bool { return yield(s.value) })
}

// ViewSchedules returns t for a client, with copies of the schedules that change has altered. The result must not be changed.
func (t *Topology) ViewSchedules(change func(*model.Schedule)) *Topology {
	plain := *t
	plain.scheduleNames = newScheduleNames()
	for s := range t.Schedules {
		def := *s
		change(&def.Schedule)
		btree.ReplaceOrInsert(plain.scheduleNames, named[*model.ScheduleDef]{def.Name, &def})
	}
	return &plain
}

func (t *Topology) appendSchedules(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.scheduleNames)))
	for s := range t.Schedules {
		dst = s.AppendTo(wire.AppendUvarint(dst, uint64(s.ID)))
	}
	return dst
}

// decodeSchedules reads what appendSchedules wrote, as strictly as Read.
func (e *editor) decodeSchedules(r *wire.Reader) error {
	last := ""
	taken := map[model.ScheduleID]bool{}
	for range r.Count(8) {
		s := &model.ScheduleDef{ID: model.ScheduleID(r.Uvarint()), Schedule: model.DecodeSchedule(r)}
		if r.Err() != nil || s.Name <= last || s.ID == 0 || model.QueueID(s.ID) >= e.nextID || taken[s.ID] {
			return wire.ErrMalformed
		}
		if s.Validate() != nil || s.Compare(s.Schedule.WithDefaults()) != nil || btree.Len(e.scheduleNames) >= model.MaxSchedules {
			return wire.ErrMalformed
		}
		if _, queue := e.QueueByID(model.QueueID(s.ID)); queue {
			return wire.ErrMalformed
		}
		last = s.Name
		taken[s.ID] = true
		btree.ReplaceOrInsert(e.writeSchedules(), named[*model.ScheduleDef]{s.Name, s})
	}
	return r.Err()
}

// ScheduleCount returns how many schedules Schedules yields.
func (t *Topology) ScheduleCount() int { return btree.Len(t.scheduleNames) }

// SameSchedules reports whether t was derived from other without a change of any schedule.
func (t *Topology) SameSchedules(other *Topology) bool { return t.scheduleNames == other.scheduleNames }
