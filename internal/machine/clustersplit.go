package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Piece is the initial state of one Raft group of a new cluster.
type Piece struct {
	Group   uint64
	Machine *Machine
}

// Split divides the machine of a single process among the Raft groups of a new cluster: the metadata group, the parking queue, and the
// groups of queues that g allows, by ascending number. m must not be used afterwards.
//
// Split first opens m as a broker would at the wall clock time now: unacked messages are requeued with a failure, and transient queues are
// deleted. Each piece is then in the state of a cluster whose nodes have all stopped, and follows the latest rules.
func (m *Machine) Split(now model.Instant, g topology.Grouping) []Piece {
	invariant.Check(m.Role == RoleAll && !m.Shared && g.MaxGroups > 0, "Split of a machine with role %d into %d groups", m.Role, g.MaxGroups)
	m.SetRules(RulesLatest)
	m.Apply(0, AppendOpenWithClock(nil, now, true, m.Clock, m.Resume(now, 0, true)), nil) // messages that this frees are not copied

	// Clients do not claim their consumers from another broker.
	for _, q := range m.Order {
		m.advance(q, m.queue(q.Def.ID).loseAll(nil))
	}

	var defs []model.QueueDef
	for _, q := range m.Order {
		if q.Def.ID != model.ParkingID {
			defs = append(defs, q.Def)
		}
	}
	t := m.Topology.Clone()
	t.AssignGroups(defs, g)

	metadata := m.piece(RoleMetadata, t)
	metadata.schedules = m.schedules
	metadata.groupsPerNode = true
	parking := m.piece(RoleQueue, topology.OfQueue(m.Queues[model.ParkingID].Def))
	pieces, homes := []Piece{{1, metadata}, {topology.OwnLog(model.ParkingID), parking}},
		map[model.QueueID]*Machine{model.ParkingID: parking}
	for _, plan := range t.Plans() {
		group := m.piece(RoleGroup, topology.Empty(topology.Limits{}))
		group.placed = plan.Last
		pieces = append(pieces, Piece{plan.Group, group})
		for _, id := range plan.Queues {
			homes[id] = group
		}
	}
	stamps := map[model.QueueID]*dedup.Senders{}
	var ids []model.QueueID
	for _, q := range m.Order {
		home := homes[q.Def.ID]
		q.Revision = t.Revision(q.Def.ID)
		q.timer = 0
		q.memory = trackedMemory{}
		stamps[q.Def.ID] = &home.senders
		ids = append(ids, q.Def.ID)
		home.sawAMQP = m.sawAMQP
		home.add(q)
		home.arm(q)
		home.markMemoryStale(q)
	}
	m.senders.Split(stamps, ids)
	return pieces
}

// piece returns a machine without queues that continues the time of m. Its Ahead is 0, like that of the groups that the cluster creates
// later, so the time of m becomes the time of the cluster.
func (m *Machine) piece(role Role, t *topology.Topology) *Machine {
	return &Machine{
		Role: role, Now: m.Now, Clock: Clock{Offset: m.Offset}, session: m.session, rules: m.rules, Shared: true,
		Topology: t, Queues: make(map[model.QueueID]*Queue), timers: newTimers(),
	}
}

// Refs returns the commands that hold the messages of the piece, each once, in ascending order.
func (p Piece) Refs() []logapi.Ref {
	n := 0
	for _, q := range p.Machine.Order {
		n += q.Size()
	}
	refs := make([]logapi.Ref, 0, n)
	for _, q := range p.Machine.Order { // a piece has no unacked messages
		q.Refs(func(ref logapi.Ref) { refs = append(refs, ref) })
	}
	slices.Sort(refs)
	return slices.Compact(refs)
}

// View returns the state of the piece for another log, which has the command of each ref at moved(ref).
func (p Piece) View(moved func(logapi.Ref) logapi.Ref) *View {
	return p.Machine.RelocatedView(func(_ model.QueueID, ref logapi.Ref) logapi.Ref { return moved(ref) })
}
