package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

func (m *Machine) declare(d *Draft, out []Effect) (logapi.Answer, []Effect) {
	out = m.deleteExpired(out)
	m.complete(d)
	session, ds, had, next, created, err := d.session, d.ds, d.had, d.next, d.queues, d.err
	if err == nil {
		err = m.mayOwn(session, created)
	}
	if err != nil {
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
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

func (m *Machine) remove(d *Draft, out []Effect) (logapi.Answer, []Effect) {
	if d == nil { // the program stopped at this command, so nothing was removed, and the directory must still open
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, engine.Invalid("Declaration", "has invalid settings"))}, out
	}
	out = m.deleteExpired(out)
	m.complete(d)
	ds, next, removed, err := d.ds, d.next, d.queues, d.err
	if err == nil && d.only != 0 {
		err = m.removable(d.only, ds, d.sealed)
	}
	if err != nil {
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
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
				if def.Transient && !sealed { // only in old logs, or if the queue was declared just now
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

// This code makes the topology match a list of declarations in one command. The metadata group itself compares them with what exists. So it
// does not matter what the proposer knew, and of several equal commands only the first changes anything.

// Reconcile is what a CmdReconcile has in addition to a CmdDeclare.
type Reconcile struct {
	Pruning model.Pruning
	Version model.Version
	InSteps bool // updated queues evict in steps
}

// The bits of the first byte of a CmdReconcile.
const (
	reconcilePrunes    = 1
	reconcileVersioned = 2
)

// AppendTo appends a command that makes the topology match ds: a byte of flags, the prefix of the pruning, the version if there is one,
// InSteps, and then the same as in AppendDeclare. DecodeReconciled reads its answer.
func (c Reconcile) AppendTo(dst []byte, at model.Instant, session model.SessionID, limits topology.Limits, ds []model.Declaration) []byte {
	flags := reconcilePrunes*bit(c.Pruning.On) | reconcileVersioned*bit(c.Version.Number != 0)
	dst = wire.AppendString(append(model.AppendHeader(dst, model.CmdReconcile, at), byte(flags)), c.Pruning.Prefix)
	if c.Version.Number != 0 {
		dst = c.Version.AppendTo(dst)
	}
	return appendDeclared(wire.AppendBool(dst, c.InSteps), session, limits, ds)
}

func decodeReconciling(r *wire.Reader) *reconciling {
	flags := r.Byte()
	if flags > reconcilePrunes|reconcileVersioned {
		r.Fail()
	}
	c := Reconcile{Pruning: model.Pruning{On: flags&reconcilePrunes != 0, Prefix: r.String()}}
	if flags&reconcileVersioned != 0 {
		c.Version = model.DecodeVersion(r)
	}
	c.InSteps = r.Bool()
	return &reconciling{Reconciliation: topology.Reconciliation{Pruning: c.Pruning, Version: c.Version}, inSteps: c.InSteps}
}

// reconciling is what a Draft of a CmdReconcile has in addition to that of a CmdDeclare.
type reconciling struct {
	topology.Reconciliation
	inSteps bool // updated queues evict in steps
}

// DryRun returns what the CmdReconcile of d would do now, and the queues that it would update. It changes nothing. pause is as for Prepare.
// d must not be used afterwards.
func (m *Machine) DryRun(d *Draft, pause func()) (model.Reconciled, []model.QueueDef, error) {
	d.reconciling.DryRun = true
	d.makeFrom(m.Topology, m.rules, every(draftStep, pause))
	if d.err != nil {
		return model.Reconciled{}, nil, d.err
	}
	return d.reconciling.Reconciled, d.reconciling.Updated, nil
}

// reconcile carries out a CmdReconcile.
func (m *Machine) reconcile(d *Draft, out []Effect) (logapi.Answer, []Effect) {
	answer, out := m.declare(d, out)
	if answer.Code == AnswerError {
		return answer, out
	}
	c := d.reconciling
	answer.Data = c.Answer
	return answer, m.updateHere(c.Updated, c.inSteps, out)
}

// rerouting returns the declarations that decide whether the command of d waits for all nodes, see Machine.reroute.
func (d *Draft) rerouting() []model.Declaration {
	if d.reconciling == nil {
		return d.ds
	}
	return slices.Concat(d.ds, d.reconciling.Replaced)
}

// abandoned reports whether session belongs to a node that has left the cluster or lost its lease.
func (m *Machine) abandoned(session model.SessionID) bool {
	return m.Shared && m.members.find(uint32(session)) < 0
}

// mayOwn refuses to create an exclusive queue if its node has lost its session while the declaration was in flight.
func (m *Machine) mayOwn(session model.SessionID, created []model.QueueDef) error {
	if m.abandoned(session) && slices.ContainsFunc(created, func(def model.QueueDef) bool { return def.Exclusive }) {
		return errtext.Errorf("%w: this node lost contact with the cluster and cannot own an exclusive queue now", engine.ErrNoQuorum)
	}
	return nil
}

// sessionsChanged deletes the exclusive queues of sessions that have ended, and tells the broker.
func (m *Machine) sessionsChanged(out []Effect) []Effect {
	had := m.Topology
	for id, owner := range had.Owners {
		if def, _ := had.QueueByID(id); m.abandoned(owner) {
			out = m.deleteQueue(def, out)
		}
	}
	return append(out, Effect{Kind: EffectMembers})
}

// A node that has not learned of a new queue or exchange notices that by itself, because it does not find the name. A Raft group tells it
// when a queue is deleted. But nothing would tell it about a changed binding. So the metadata group counts such changes in
// Topology.Reroutes, each node confirms the count that it has reached, and the call that made the change waits for all nodes that have a
// session.

// AppendRoutes appends the command with which a node confirms that it routes by a topology with the given Reroutes. The metadata group
// starts counting at the first such command.
func AppendRoutes(dst []byte, node, reroutes uint64) []byte {
	dst = append(model.AppendHeader(dst, model.CmdMember, 0), byte(memberRoutes))
	return wire.AppendUvarint(wire.AppendUint64(dst, node), reroutes)
}

func (l *members) routes(node, reroutes uint64) {
	l.confirm = true
	for i := range l.all {
		if x := &l.all[i]; x.node == node {
			x.routes = max(x.routes, reroutes)
		}
	}
}

// AllRoute reports whether every node with a session has confirmed at least the given Reroutes.
func (m *Machine) AllRoute(reroutes uint64) bool {
	return !slices.ContainsFunc(m.members.all, func(x clusterNode) bool { return x.routes < reroutes })
}

// reroute returns the answer to a command that has turned had into next by declaring or removing ds. If the caller has to wait for all
// nodes, the answer is AnswerNumber plus the Reroutes to wait for. The caller waits even if nothing has changed, because another call may
// just have made the same change.
func (m *Machine) reroute(had, next *topology.Topology, ds []model.Declaration, removes bool) logapi.Answer {
	unnoticed := func(d model.Declaration) bool {
		switch d := d.(type) {
		case route.Binding:
			return true
		case route.Exchange:
			return removes || d.Alternate != "" || d.Delayed // it may be the alternate of another
		case model.Settings:
			def, ok := had.Queue(d.Name)
			return removes && ok && had.Group(def.ID) == 0
		}
		return false
	}
	_, before, _ := had.Size()
	_, bindings, _ := next.Size()
	if !m.members.confirm || m.Role != RoleMetadata || bindings == before && !slices.ContainsFunc(ds, unnoticed) {
		return logapi.Answer{Code: AnswerOK}
	}
	if next.Table != had.Table {
		next.Reroutes++
	}
	return logapi.Answer{Code: AnswerNumber + next.Reroutes}
}

// appendReroutes encodes for a snapshot whether Reroutes is being counted, its value, and the value that each node has confirmed.
func (m *Machine) appendReroutes(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendBool(dst, m.members.confirm), m.Topology.Reroutes)
	for _, x := range m.members.all {
		dst = wire.AppendUvarint(dst, x.routes)
	}
	return dst
}

func (m *Machine) decodeReroutes(r *wire.Reader) {
	m.members.confirm = r.Bool()
	m.Topology.Reroutes = r.Uvarint()
	for i := range m.members.all {
		m.members.all[i].routes = r.Uvarint()
	}
}
