package topology

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// updated is a queue whose settings were changed since it was declared.
type updated struct {
	id       model.QueueID
	revision uint64 // how often it was changed
	declared model.Settings
}

// Update gives the queue with the name of d, or all its shards, the settings d. Fields that are not mutable must be unchanged. It returns t
// itself if nothing changes. The error is an *InvalidError, ErrNotFound, or a *PreconditionError with every field that cannot be changed.
func (t *Topology) Update(d model.Settings) (*Topology, model.QueueDef, error) {
	if err := d.ValidateUpdate(); err != nil {
		return t, model.QueueDef{}, err
	}
	have, ok := t.Named(d.Name)
	if !ok {
		return t, model.QueueDef{}, errtext.Errorf("queue %q: %w", d.Name, engine.ErrNotFound)
	}
	d = d.WithDefaults()
	to := have.Settings.WithMutableOf(&d)
	if err := d.Compare(to); err != nil {
		return t, model.QueueDef{}, err
	}
	if to.Equal(have.Settings) {
		return t, have, nil
	}
	next := t.Clone()
	for _, def := range t.QueuesOf(d.Name) {
		change := updated{def.ID, t.Revision(def.ID) + 1, t.Declared(def)}
		to.Name = def.Name
		next.putUpdated(&model.QueueDef{ID: def.ID, Settings: to}, change)
	}
	have, _ = next.Named(d.Name)
	return next, have, nil
}

// putUpdated stores a queue that was changed.
func (t *Topology) putUpdated(def *model.QueueDef, change updated) {
	t.put(def)
	btree.ReplaceOrInsert(t.updated, change)
}

// Revision returns how often the settings of a queue were changed.
func (t *Topology) Revision(id model.QueueID) uint64 {
	change, _ := btree.Find(t.updated, updated{id: id})
	return change.revision
}

// Changes yields the queues that have been updated since they were declared, with their revisions, by ascending id.
func (t *Topology) Changes(yield func(def model.QueueDef, revision uint64) bool) {
	btree.Ascend(t.updated, func(change updated) bool {
		def, _ := t.QueueByID(change.id)
		return yield(def, change.revision)
	})
}

// Declared returns the settings with which def was first declared.
func (t *Topology) Declared(def model.QueueDef) model.Settings {
	if change, ok := btree.Find(t.updated, updated{id: def.ID}); ok {
		return change.declared
	}
	return def.Settings
}

// appendRevision appends how often a queue was changed and, if it was, its first settings.
func (t *Topology) appendRevision(dst []byte, id model.QueueID, v view) []byte {
	change, ok := btree.Find(t.updated, updated{id: id})
	dst = wire.AppendUvarint(dst, change.revision)
	if ok {
		dst = v(change.declared).AppendTo(dst)
	}
	return dst
}

// decodeRevision reads what appendRevision wrote for def, and stores it.
func (t *Topology) decodeRevision(r *wire.Reader, def *model.QueueDef) {
	change := updated{id: def.ID, revision: r.Uvarint()}
	if change.revision == 0 {
		return
	}
	change.declared = model.DecodeSettings(r)
	q := change.declared
	if r.Err() != nil || q.Name != def.Name || !q.Equal(q.WithDefaults()) || q.ValidateStored() != nil {
		r.Fail()
		return
	}
	btree.ReplaceOrInsert(t.updated, change)
}

// Seal names a queue at the revision at which a conditional deletion seals it, see machine.AppendSeal.
type Seal struct {
	Queue    model.QueueID
	Revision uint64
}

// Seals returns the seals that a conditional removal of ds needs. separate says that durable queues, like transient ones, are in other logs
// than the topology.
func (t *Topology) Seals(ds []model.Declaration, separate bool) (seals []Seal) {
	for _, d := range ds {
		if d, ok := d.(model.Settings); ok {
			for _, def := range t.QueuesOf(d.Name) {
				if separate || def.Transient {
					seals = append(seals, Seal{def.ID, t.Revision(def.ID)})
				}
			}
		}
	}
	return seals
}

// RaiseRevision counts an update of def that leaves its settings as they are. t must not be shared yet.
func (t *Topology) RaiseRevision(def model.QueueDef) {
	btree.ReplaceOrInsert(t.updated, updated{def.ID, t.Revision(def.ID) + 1, t.Declared(def)})
}

// MarkUpdated stores def and raises its revision. t must not be shared yet.
func (t *Topology) MarkUpdated(def model.QueueDef) {
	t.put(&def)
	t.RaiseRevision(def)
}
