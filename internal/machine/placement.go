package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// In a cluster, several queues share the log of one Raft group. The metadata group assigns each new queue to a group. A group has the
// number that the own log of its first queue would have had, and it remains when its queues are deleted.
//
// The machine of a group starts empty. Each broker compares it with the metadata group, and proposes the difference as a CmdPlace. Queue
// ids rise, and a group adds queues in that order. So a command that is repeated, or comes from a lagging broker, cannot bring back a
// deleted queue.

// Follows reports whether NextPlacement would return nil for the plan that o outlines.
func (m *Machine) Follows(o topology.Outline) bool {
	return m.placed >= o.Last && !slices.ContainsFunc(m.Order, func(q *Queue) bool {
		_, stays := slices.BinarySearch(o.Queues, q.Def.ID)
		return !stays && q.Def.ID < o.Next
	})
}

// NewGroupMachine returns a machine with RoleGroup and no queues.
func NewGroupMachine() *Machine { return NewMachine(RoleGroup, topology.Empty(topology.Limits{})) }

// Place is a command that brings a group one step closer to its Plan.
type Place struct {
	drop, add []model.QueueID
	upTo      model.QueueID // queues with ids up to this one will not be added later
	of        *topology.Topology
}

// placeStep is how many queues a Place adds at most, and how many it drops.
const placeStep = 256

// NextPlacement returns the next step towards p, or nil if the group has carried out p or a later plan.
func (m *Machine) NextPlacement(p topology.Plan) *Place {
	c := Place{upTo: p.Last, of: p.Topology}
	planned := p.Queues
	for _, q := range m.Order {
		for len(planned) > 0 && planned[0] < q.Def.ID {
			planned = planned[1:]
		}
		stays := len(planned) > 0 && planned[0] == q.Def.ID // this spares nearly all queues the lookup
		if !stays && len(c.drop) < placeStep && p.Topology.Deleted(q.Def.ID) {
			c.drop = append(c.drop, q.Def.ID)
		}
	}
	if len(c.drop) == 0 && m.placed >= p.Last {
		return nil
	}
	from, _ := slices.BinarySearch(p.Queues, m.placed+1)
	c.add = p.Queues[from:]
	if len(c.add) > placeStep {
		c.upTo = c.add[placeStep-1]
		c.add = c.add[:placeStep]
	}
	return &c
}

// AppendTo appends the command: the ids to drop, as AppendTargets writes them; upTo; count, then the queues to add, see appendPlaced.
func (c *Place) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendTargets(model.AppendHeader(dst, model.CmdPlace, at), c.drop)
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.upTo)), uint64(len(c.add)))
	for _, id := range c.add {
		def, _ := c.of.QueueByID(id)
		dst = appendPlaced(dst, def, c.of.Revision(id))
	}
	return dst
}

// appendPlaced appends a queue whose log does not hold the topology: its id, settings and revision.
func appendPlaced(dst []byte, def model.QueueDef, revision uint64) []byte {
	return wire.AppendUvarint(def.Settings.AppendTo(wire.AppendUvarint(dst, uint64(def.ID))), revision)
}

// decodePlaced reads what appendPlaced wrote, and returns an empty queue. Its id must be above after.
func decodePlaced(r *wire.Reader, after model.QueueID) *Queue {
	q := newQueue(model.QueueDef{ID: model.QueueID(r.Uvarint()), Settings: model.DecodeSettings(r)})
	q.Revision = r.Uvarint()
	if r.Err() != nil || q.Def.ID <= after || !q.Def.Equal(q.Def.WithDefaults()) || q.Def.ValidateFields() != nil {
		r.Fail()
	}
	return q
}

// decodeAllPlaced reads the id upTo, a count, and that many queues by ascending id. None may have an id above upTo.
func decodeAllPlaced(r *wire.Reader) (upTo model.QueueID, all []*Queue) {
	upTo, last := model.QueueID(r.Uvarint()), model.QueueID(0)
	for n := r.Count(12); n > 0 && r.Err() == nil; n-- {
		q := decodePlaced(r, last)
		all = append(all, q)
		last = q.Def.ID
	}
	if last > upTo {
		r.Fail()
	}
	return upTo, all
}

func (m *Machine) place(r *wire.Reader, out []Effect) []Effect {
	var drop []model.QueueDef
	for range r.Count(1) {
		drop = append(drop, model.QueueDef{ID: model.QueueID(r.Uvarint())})
	}
	upTo, add := decodeAllPlaced(r)
	if m.Role != RoleGroup {
		r.Fail()
	}
	mustDecode(model.CmdPlace, r.Done())
	out = m.dropAll(drop, out)
	for _, q := range add {
		if q.Def.ID > m.placed {
			q.NextSeq += m.skippedNumbers()
			m.create(q)
		}
	}
	m.placed = max(m.placed, upTo)
	return append(out, Effect{Kind: EffectPlaced})
}
