package machine

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A backup of a cluster has the form of the state of a single process. Merge builds that state from copies of the machines of all Raft
// groups. Queue ids are the same everywhere, so the queues move unchanged. Their refs still point into the logs of their groups, until
// RelocatedView translates them.

// Merged is the state of a cluster as one machine with RoleAll.
type Merged struct {
	*Machine
	Home       map[model.QueueID]int // for each queue that came from a group, the index of that group
	Transits   []Transit             // pending transfers that some of their targets have already stored
	Empty      []model.QueueID       // declared queues that no group had
	Undeclared []model.QueueID       // queues that the metadata group did not know yet
}

// Transit is a dead letter, a replay or a run of a schedule that was in flight between two groups.
type Transit struct {
	Transfer model.TransferID
	Have     []model.QueueID // the targets that have the message
}

// Merge combines the machines of a cluster, which may be copies from different moments, and must not be used afterwards. The metadata group
// decides which queues exist, and with which settings. All consumers are lost, as in a crash. Transient queues are left out.
func Merge(metadata *Machine, groups []*Machine) (*Merged, error) {
	m, received := metadata, []model.Receipt(nil)
	x := &Merged{Machine: m, Home: map[model.QueueID]int{}}
	m.merged = true
	t := m.Topology.WithoutGroups()
	for _, g := range groups {
		for _, q := range g.Order {
			if q.Def.ID >= metadata.Topology.NextID() && !q.Def.Transient {
				t = t.WithUndeclared(q.Def)
				x.Undeclared = append(x.Undeclared, q.Def.ID)
			}
		}
		m.Now = max(m.Now, g.Now-g.Ahead+m.Ahead)
		m.rules = max(m.rules, g.rules)
		received = append(received, g.Receipts(model.Receipt{}, math.MaxInt)...)
	}
	m.Role = RoleAll
	m.Shared = false
	m.groupsPerNode = false
	m.members = members{}
	m.receipts = receipts{}
	m.pace = pace{}
	// The session must not be 0, or Resume would treat the machine as new.
	m.Topology = t.WithoutTransient()
	m.session = max(m.session, 1)
	merged := make([]*Machine, len(groups))
	stamps := make([]*dedup.Senders, len(groups))
	for i, g := range groups {
		g, err := g.prepareMerge(m.Clock)
		if err != nil {
			return nil, err
		}
		for _, q := range g.Order {
			if def, ok := m.Topology.QueueByID(q.Def.ID); ok && m.Queues[def.ID] == nil {
				m.adoptQueue(q, def)
				x.Home[def.ID] = i
			}
		}
		merged[i] = g
		stamps[i] = &g.senders
		m.sawAMQP = m.sawAMQP || g.sawAMQP
	}
	m.senders.Merge(stamps, func(i int, id model.QueueID) bool { return m.Queues[id] != nil && merged[i].Queues[id] == m.Queues[id] })
	for def := range m.Topology.Queues {
		if m.Queues[def.ID] == nil {
			m.create(newQueue(def))
			x.Empty = append(x.Empty, def.ID)
		}
	}
	x.Undeclared = slices.DeleteFunc(x.Undeclared, m.Topology.Deleted)
	x.findTransits(received)
	x.mergeFlows()
	return x, nil
}

// prepareMerge detaches the consumers of a group's machine, and returns the machine converted to the clock c.
func (m *Machine) prepareMerge(c Clock) (*Machine, error) {
	m.unpace(nil)
	for _, q := range m.Order {
		m.queue(q.Def.ID).loseAll(nil)
		m.advance(q, nil)
	}
	if by := c.Ahead - m.Ahead; by != 0 { // a clock was corrected while the groups still had leaders with separate clocks
		m.shift(by)
		shifted, err := DecodeMachine(m.AppendTo(nil), func(logapi.Ref) {})
		if err != nil {
			return nil, errtext.Errorf("move a group to the time of the metadata group: %w", err)
		}
		m = shifted
	}
	m.setWall(c.Offset, 0, nil)
	return m, nil
}

// adoptQueue adds a queue from the machine of a group. The queue has no consumers.
func (m *Machine) adoptQueue(q *Queue, def model.QueueDef) {
	redeclared := q.Revision < m.Topology.Revision(def.ID)
	q.timer = 0
	q.memory = trackedMemory{}
	q.Revision = 0
	q.lifetime.deleteReason = DeleteNone
	q.sealed = 0
	q.flowSeals = nil
	m.add(q)
	m.waitsForWall = m.waitsForWall || q.timed > 0
	m.queue(def.ID).beginLifetime()
	if redeclared || !q.Def.Equal(def.Settings) {
		q.update(def.Settings, false)
		m.advance(q, nil)
	}
	m.arm(q)
}

func (x *Merged) findTransits(all []model.Receipt) {
	for i := range all {
		all[i].Source = 0 // a TransferID is unique without its group
	}
	slices.SortFunc(all, func(a, b model.Receipt) int { return int(bit(byReceipt(b, a))) - int(bit(byReceipt(a, b))) })
	for _, c := range all {
		if x.Queues[c.Queue] == nil || !x.TransferPending(c.Transfer) {
			continue
		}
		if n := len(x.Transits); n == 0 || x.Transits[n-1].Transfer != c.Transfer {
			x.Transits = append(x.Transits, Transit{Transfer: c.Transfer})
		}
		last := &x.Transits[len(x.Transits)-1]
		last.Have = append(last.Have, c.Queue)
		if c.Transfer.IsDeadLetter() && x.rules.movesPartially() { // the transfer stays pending if another target is full
			x.Queues[model.QueueID(c.Transfer.From)].addCopy(c.Transfer.Which, c.Queue)
		}
	}
}

// Dying returns the EffectForward for a pending DeadLetterTransfer of m.
func (m *Machine) Dying(d model.TransferID) (Effect, bool) {
	q := m.Queues[model.QueueID(d.From)]
	dead, ok := q.dyingMessage(d.Which)
	if d.Kind != model.TransferDeadLetter || !ok {
		return Effect{}, false
	}
	return q.forwardEffect(dead), true
}

// Running returns the schedule and the time of a pending RunTransfer of m.
func (m *Machine) Running(d model.TransferID) (*model.ScheduleState, model.Instant, bool) {
	i := slices.IndexFunc(m.schedules.all, func(a *model.ScheduleState) bool { return model.HashName(a.Name) == d.From })
	if d.Kind != model.TransferRun || i < 0 || !m.TransferPending(d) {
		return nil, 0, false
	}
	return m.schedules.all[i], model.Instant(d.Which), true
}

// Replaying returns the Change that completes a pending ReplayTransfer of m.
func (m *Machine) Replaying(d model.TransferID) (model.Change, bool) {
	return model.Change{Queue: model.QueueID(d.From), Position: model.Position{Seq: d.Which}, What: model.ChangeReplayed},
		d.Kind == model.TransferReplay && m.TransferPending(d)
}

// Refs yields each reference of q, which has no unacked messages.
func (q *Queue) Refs(yield func(logapi.Ref)) {
	q.ready.Each(func(e Entry) bool { yield(e.Ref); return true })
	btree.Ascend(q.delayed, func(d delayed) bool { yield(d.Ref); return true })
	btree.Ascend(q.dying, func(d dying) bool { yield(d.Ref); return true })
	q.stepRefs(yield)
	q.RecordRefs(yield)
}

// TransferIn returns the receipt of a CmdTransfer, a CmdNextTransfer or a CmdEventBatch. It returns false for any other command.
func TransferIn(cmd []byte) (model.Receipt, bool) {
	r := wire.NewReader(cmd[model.CommandHeader:])
	if kind := model.CommandKind(cmd[0]); kind == model.CmdEventBatch {
		r = wire.NewReader(r.Bytes())
	} else if kind != model.CmdTransfer && kind != model.CmdNextTransfer {
		return model.Receipt{}, false
	}
	return model.DecodeReceipt(&r), true
}

// Seen yields, for each receipt that m has or has dropped, the source group and an index that this group had applied.
func (m *Machine) Seen(yield func(source, index uint64) bool) {
	if s := &m.receipts; s.kept != nil {
		more := true
		each := func(c receipt) bool { more = more && yield(c.Source, c.Seen); return more }
		btree.Ascend(s.kept, each)
		btree.Ascend(s.floors, each)
	}
}

// OnlyAdds reports whether a command publishes messages without acking, evicting or replacing any. Such a command does no harm to a machine
// that has missed earlier commands. Adding steps and cancelling a flow count too, because a handler does those before its ack.
func (m *Machine) OnlyAdds(cmd []byte) bool {
	r := wire.NewReader(cmd[model.CommandHeader:])
	harmless := func(targets wire.Reader) bool {
		return !slices.ContainsFunc(model.DecodeTargets(&targets), func(id model.QueueID) bool {
			q := m.Queues[id]
			return q != nil && (q.Def.Evicts() || q.Def.Dedup.OnDuplicate.Replaces())
		})
	}
	kind := model.CommandKind(cmd[0])
	switch {
	case !kind.MayOnlyAdd():
		return false
	case kind == model.CmdFlowAdd:
		return true
	case kind == model.CmdFlow:
		return r.Byte() == model.FlowOpCancel
	case kind == model.CmdTransaction:
		x := model.DecodeTransaction(&r)
		return !x.Acks && !slices.ContainsFunc(x.Parts, func(p model.TransactionPart) bool { return !harmless(p.Targets) })
	}
	kind.SkipToTargets(&r)
	return harmless(r)
}

// shift adds by to every time that a snapshot of m holds. m must have no consumers and no schedules. Afterwards m is only good for writing
// that snapshot.
func (m *Machine) shift(by model.Instant) {
	move := func(times ...*model.Instant) {
		for _, at := range times {
			if *at != 0 {
				*at += by
			}
		}
	}
	m.Ahead = m.Ahead + by
	m.Offset = m.Offset - by
	move(&m.Now)
	m.senders.Shift(move)
	for _, q := range m.Order {
		q.rewrite(func(e *Entry) {
			q.pinOrigin(e)
			move(&e.Arrived)
		})
		trees.Rewrite(&q.delayed, newDelayed, func(d *delayed) { move(&d.at) })
		trees.Rewrite(&q.dying, newDying, func(d *dying) { move(&d.at) })
		trees.Rewrite(&q.optionals, newOptionals, func(x *optional) { move(&x.start) })
		q.ids.Shift(move)
		q.inbox.Shift(move)
		if q.status != nil {
			q.status.Shift(move)
		}
		q.groups.Shift(move)
		if r := q.retained; r != nil {
			move(&r.dedup.until, &r.inbox.until, &r.status.until)
		}
		q.flows.Shift(move)
		q.archive.finished.Shift(by)
		move(&q.throttle.bucket.Full, &q.lifetime.since, &q.eviction.from)
	}
}

// rewrite changes each message of q in place, so that a long backlog is never in memory twice. q must have no consumers and no view in use.
// change must leave Seq, Level and Size as they are.
func (q *Queue) rewrite(change func(*Entry)) {
	q.ready.Rewrite(change)
	trees.Rewrite(&q.delayed, newDelayed, func(d *delayed) { change(&d.Entry) })
	trees.Rewrite(&q.dying, newDying, func(d *dying) { change(&d.Entry) })
}
