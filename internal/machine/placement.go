package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// In a cluster several queues share a log, that of their Raft group. The metadata group gives each new queue its group. A group has the
// number that the log of its first queue would have had, and it stays when its queues are deleted.
//
// The machine of a group starts empty. Each broker compares it with the metadata group and proposes what is missing, as a CmdPlace. Ids
// rise, and a group takes queues in that order. So a command that comes twice, or from a broker that lags, brings no deleted queue back.

// Follows reports whether Toward would return nil for the plan behind o.
func (m *Machine) Follows(o topology.Outline) bool {
	return m.placed >= o.Last && !slices.ContainsFunc(m.Order, func(q *Queue) bool {
		_, stays := slices.BinarySearch(o.Queues, q.Def.ID)
		return !stays && q.Def.ID < o.Next
	})
}

// NewGroupMachine returns a machine with RoleGroup and no queues.
func NewGroupMachine() *Machine { return NewMachine(RoleGroup, topology.Empty(topology.Limits{})) }

// Place is a step that brings a group closer to a Plan.
type Place struct {
	drop, add []model.QueueID
	upTo      model.QueueID // no queue up to this one is added later
	of        *topology.Topology
}

// placeStep is how many queues a Place adds at most, and how many it drops.
const placeStep = 256

// NextPlacement returns the next step to p. It is nil if the group has followed p, or a later plan.
func (m *Machine) NextPlacement(p topology.Plan) *Place {
	c := Place{upTo: p.Last, of: p.Topology}
	for _, q := range m.Order {
		if len(c.drop) < placeStep && p.Topology.Deleted(q.Def.ID) {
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

// appendPlaced appends a queue that is not in the log of the declarations: id, settings, revision.
func appendPlaced(dst []byte, def model.QueueDef, revision uint64) []byte {
	return wire.AppendUvarint(def.Settings.AppendTo(wire.AppendUvarint(dst, uint64(def.ID))), revision)
}

// decodePlaced returns the empty queue. Its id must be above after.
func decodePlaced(r *wire.Reader, after model.QueueID) *Queue {
	q := newQueue(model.QueueDef{ID: model.QueueID(r.Uvarint()), Settings: model.DecodeSettings(r)})
	q.Revision = r.Uvarint()
	if r.Err() != nil || q.Def.ID <= after || !q.Def.Equal(q.Def.WithDefaults()) || q.Def.ValidateFields() != nil {
		r.Fail()
	}
	return q
}

// decodeAllPlaced reads an id, a count, and so many queues in the order of their ids, none of which is above the first number.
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
			m.create(q)
		}
	}
	m.placed = max(m.placed, upTo)
	return append(out, Effect{Kind: EffectPlaced})
}
