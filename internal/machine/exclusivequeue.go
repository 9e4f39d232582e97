package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// SessionID names one life of one Broker. A declaration, and what removes one, carries the session that proposes it, since several nodes
// may propose to one log. In a cluster it is the session of the node. 0 is no session.
type SessionID uint64

// owned is an exclusive queue with the session that declared it.
type owned struct {
	id    QueueID
	owner SessionID
}

// Owner returns the session that a queue belongs to; 0 if it is not exclusive.
func (t *Topology) Owner(id QueueID) SessionID {
	o, _ := btree.Find(t.owners, owned{id: id})
	return o.owner
}

// LockedFor returns ErrLocked if the queue belongs to another session, and else nil.
func (t *Topology) LockedFor(session SessionID, def QueueDef) error {
	if owner := t.Owner(def.ID); owner != 0 && owner != session {
		return errtext.Errorf("queue %q: %w", def.Name, engine.ErrLocked)
	}
	return nil
}

// AnyLockedFor is LockedFor for all queues that ds names, and those that its bindings lead to.
func (t *Topology) AnyLockedFor(session SessionID, ds []Declaration) error {
	if btree.Len(t.owners) == 0 {
		return nil
	}
	for _, d := range ds {
		name := ""
		switch d := d.(type) {
		case Settings:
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

// OwnedBy returns a copy of t in which the given exclusive queues belong to session. It is the view of a client, whose exclusive queues
// belong to its server as far as the log knows.
func (t *Topology) OwnedBy(session SessionID, queues []QueueID) *Topology {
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

// own makes session the owner of the exclusive queues among created. If there are any, t must not be shared yet.
func (t *Topology) own(session SessionID, created []QueueDef) {
	for _, def := range created {
		if def.Exclusive {
			btree.ReplaceOrInsert(t.owners, owned{def.ID, session})
		}
	}
}

// abandoned reports whether the exclusive queues of a session have lost their node.
func (m *Machine) abandoned(session SessionID) bool {
	return m.Shared && m.members.find(uint32(session)) < 0
}

// mayOwn refuses an exclusive queue whose node has lost its session while the declaration was on its way.
func (m *Machine) mayOwn(session SessionID, created []QueueDef) error {
	if m.abandoned(session) && slices.ContainsFunc(created, func(def QueueDef) bool { return def.Exclusive }) {
		return errtext.Errorf("%w: this node lost contact with the cluster and cannot own an exclusive queue now", engine.ErrNoQuorum)
	}
	return nil
}

// sessionsChanged deletes the exclusive queues of sessions that have ended, and tells the broker.
func (m *Machine) sessionsChanged(out []Effect) []Effect {
	had := m.Topology
	for o := range btree.All(had.owners) {
		if def, _ := had.QueueByID(o.id); m.abandoned(o.owner) {
			out = m.dismiss(def, out)
		}
	}
	return append(out, Effect{Kind: EffectMembers})
}

// appendOwner appends the owner of an exclusive queue, and nothing for other queues.
func (t *Topology) appendOwner(dst []byte, def QueueDef) []byte {
	if def.Exclusive {
		dst = wire.AppendUint64(dst, uint64(t.Owner(def.ID)))
	}
	return dst
}

func (t *Topology) decodeOwner(r *wire.Reader, def *QueueDef) {
	if !def.Exclusive {
		return
	}
	if owner := SessionID(r.Uint64()); owner != 0 {
		btree.ReplaceOrInsert(t.owners, owned{def.ID, owner})
	}
}
