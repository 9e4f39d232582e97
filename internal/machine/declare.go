package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

func (m *Machine) declare(d *Draft, out []Effect) (engine.Answer, []Effect) {
	out = m.deleteExpired(out)
	m.complete(d)
	session, ds, had, next, created, err := d.session, d.ds, d.had, d.next, d.queues, d.err
	if err == nil {
		err = m.mayOwn(session, created)
	}
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	next.SetOwner(session, created)
	next.AssignGroups(created, d.grouping)
	answer := m.reroute(had, next, d.rerouting(), false)
	next, out = m.renewed(ds, had, next, out)
	if next == had {
		return answer, out
	}
	out = m.adopt(next, out)
	for _, def := range created {
		if m.holds(def) {
			m.create(newQueue(def))
		}
	}
	return answer, append(out, Effect{Kind: EffectTopology})
}

// adopt switches to the topology next, and updates the state of the schedules to match it.
func (m *Machine) adopt(next *topology.Topology, out []Effect) []Effect {
	changed := !next.SameSchedules(m.Topology)
	m.Topology = next
	m.followDelayQueues()
	if changed {
		out = m.schedules.follow(next, m.Now, out)
	}
	return out
}

func (m *Machine) remove(d *Draft, out []Effect) (engine.Answer, []Effect) {
	if d == nil { // the program stopped at this command, so nothing was removed, and the directory must still open
		return engine.Answer{Code: AnswerError, Data: appendError(nil, engine.Invalid("Declaration", "has invalid settings"))}, out
	}
	out = m.deleteExpired(out)
	m.complete(d)
	ds, next, removed, err := d.ds, d.next, d.queues, d.err
	if err == nil && d.only != 0 {
		err = m.removable(d.only, ds, d.sealed)
	}
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	answer := m.reroute(m.Topology, next, ds, true)
	if next == m.Topology {
		return answer, out
	}
	out = m.dropAll(removed, m.adopt(next, out))
	return answer, append(out, Effect{Kind: EffectTopology})
}

// dropAll drops those of the removed queues that are in this machine.
func (m *Machine) dropAll(removed []model.QueueDef, out []Effect) []Effect {
	for _, def := range removed {
		q := m.Queues[def.ID]
		if q == nil {
			continue // it has its own log
		}
		out = m.drop(q, out)
		if q.timer != 0 {
			btree.Delete(m.timers, timer{q.timer, def.ID})
		}
		m.untrackMemory(q)
		q.Collect(&m.Deleted)
		delete(m.Queues, def.ID)
		m.last = nil
		q.dropped = true
	}
	if len(m.Order) > len(m.Queues) {
		m.Order = slices.DeleteFunc(m.Order, func(q *Queue) bool { return q.dropped })
		m.noteDeletedQueues()
	}
	m.noteLostLetters()
	return out
}

// removable returns why ds cannot be removed under the conditions in only, or nil. sealed says that the queues in other logs are known to
// meet the conditions.
func (m *Machine) removable(only model.RemoveOnly, ds []model.Declaration, sealed bool) error {
	for _, d := range ds {
		switch d := d.(type) {
		case model.Settings:
			for _, def := range m.Topology.QueuesOf(d.Name) {
				if def.Transient && !sealed { // only in the logs of earlier releases, or if the queue was declared just now
					return engine.Invalid("DeleteOnly", "is set, but queue %q is transient", def.Name)
				}
				if err := m.queueRemovable(only, &def); err != nil {
					return err
				}
			}
		case route.Exchange:
			if n := m.Topology.BindingsOf(d.Name); only&model.OnlyUnused != 0 && n > 0 {
				return errtext.Errorf("exchange %q has %d bindings: %w", d.Name, n, engine.ErrInUse)
			}
		}
	}
	return nil
}

func (m *Machine) queueRemovable(only model.RemoveOnly, def *model.QueueDef) error {
	switch q := m.Queues[def.ID]; {
	case q == nil:
	case only&model.OnlyUnused != 0 && q.consumers.Subscribed() > 0:
		return errtext.Errorf("queue %q has %d consumers: %w", def.Name, q.consumers.Subscribed(), engine.ErrInUse)
	case only&model.OnlyEmpty != 0 && q.Size() > 0:
		return errtext.Errorf("queue %q holds %d messages: %w", def.Name, q.Size(), engine.ErrNotEmpty)
	case only&model.OnlyEmpty != 0 && q.awaited():
		return AwaitedError(def.Name)
	}
	return nil
}

// AppendDeclare appends a command that declares ds: the limits of the proposing broker, its session, and the declarations. A Grouping may
// follow. The limits are in the command because every replica must give the same answer, whatever options it was opened with.
func AppendDeclare(dst []byte, at model.Instant, session model.SessionID, limits topology.Limits, ds []model.Declaration) []byte {
	return appendDeclared(model.AppendHeader(dst, model.CmdDeclare, at), session, limits, ds)
}

func appendDeclared(dst []byte, session model.SessionID, limits topology.Limits, ds []model.Declaration) []byte {
	dst = wire.AppendUvarint(dst, uint64(limits.Queues))
	dst = wire.AppendUvarint(dst, uint64(limits.Exchanges))
	dst = wire.AppendUvarint(dst, uint64(limits.Bindings))
	dst = wire.AppendUvarint(dst, uint64(limits.Schedules))
	dst = wire.AppendUint64(dst, uint64(session))
	return model.AppendDeclarations(dst, ds)
}

func decodeLimits(r *wire.Reader) (l topology.Limits) {
	l.Queues = int(min(r.Uvarint(), model.MaxQueues))
	l.Exchanges = int(min(r.Uvarint(), route.MaxExchanges))
	l.Bindings = int(min(r.Uvarint(), route.MaxBindings))
	l.Schedules = int(min(r.Uvarint(), model.MaxSchedules))
	return l.WithDefaults()
}

// AppendRemove appends a command that removes ds: conditions, session, declarations.
func AppendRemove(dst []byte, at model.Instant, session model.SessionID, only model.RemoveOnly, ds []model.Declaration) []byte {
	dst = wire.AppendUint64(append(model.AppendHeader(dst, model.CmdRemove, at), byte(only)), uint64(session))
	names := make([]model.Declaration, len(ds))
	for i, d := range ds {
		names[i] = model.Identity(d)
	}
	return model.AppendDeclarations(dst, names)
}
