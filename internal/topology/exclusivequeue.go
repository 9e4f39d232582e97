package topology

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// owned is an exclusive queue with the session that declared it.
type owned struct {
	id    model.QueueID
	owner model.SessionID
}

// Owner returns the session that a queue belongs to; 0 if it is not exclusive.
func (t *Topology) Owner(id model.QueueID) model.SessionID {
	o, _ := btree.Find(t.owners, owned{id: id})
	return o.owner
}

// LockedFor returns ErrLocked if the queue belongs to another session, and else nil.
func (t *Topology) LockedFor(session model.SessionID, def model.QueueDef) error {
	if owner := t.Owner(def.ID); owner != 0 && owner != session {
		return errtext.Errorf("queue %q: %w", def.Name, engine.ErrLocked)
	}
	return nil
}

// AnyLockedFor is LockedFor for every queue that ds declares or binds.
func (t *Topology) AnyLockedFor(session model.SessionID, ds []model.Declaration) error {
	if btree.Len(t.owners) == 0 {
		return nil
	}
	for _, d := range ds {
		name := ""
		switch d := d.(type) {
		case model.Settings:
			name = d.Name
		case route.Binding:
			name = d.Queue
		}
		if def, ok := t.Queue(name); ok {
			if err := t.LockedFor(session, def); err != nil {
				return err
			}
		}
	}
	return nil
}

// OwnedBy returns a copy of t in which the given exclusive queues belong to session. This is the view of a remote client: in the log, its
// exclusive queues belong to its server.
func (t *Topology) OwnedBy(session model.SessionID, queues []model.QueueID) *Topology {
	view := *t
	view.owners = newOwners() // a Clone would write to t, which other goroutines read
	btree.Ascend(t.owners, func(o owned) bool {
		if slices.Contains(queues, o.id) {
			o.owner = session
		}
		btree.ReplaceOrInsert(view.owners, o)
		return true
	})
	return &view
}

// SetOwner makes session the owner of the exclusive queues among created. If there are any, t must not be shared yet.
func (t *Topology) SetOwner(session model.SessionID, created []model.QueueDef) {
	for _, def := range created {
		if def.Exclusive {
			btree.ReplaceOrInsert(t.owners, owned{def.ID, session})
		}
	}
}

// appendOwner appends the owner of an exclusive queue, and nothing for other queues.
func (t *Topology) appendOwner(dst []byte, def model.QueueDef) []byte {
	if def.Exclusive {
		dst = wire.AppendUint64(dst, uint64(t.Owner(def.ID)))
	}
	return dst
}

func (t *Topology) decodeOwner(r *wire.Reader, def *model.QueueDef) {
	if !def.Exclusive {
		return
	}
	if owner := model.SessionID(r.Uint64()); owner != 0 {
		btree.ReplaceOrInsert(t.owners, owned{def.ID, owner})
	}
}

// Owners yields the exclusive queues by ascending id, each with the session that owns it.
func (t *Topology) Owners(yield func(model.QueueID, model.SessionID) bool) {
	btree.Ascend(t.owners, func(o owned) bool { return yield(o.id, o.owner) })
}
