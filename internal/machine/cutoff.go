package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A node may keep its session although it cannot reach the leader of a Raft group. Its consumers there then get messages that it neither
// sees nor settles. Both nodes still reach the metadata group, so they agree through its log that those consumers end. No clock is
// involved: the group removes a consumer only after its node has said that it has ended it.

// CutOffStep is the operation of a CutOff. The values are part of the data format.
type CutOffStep byte

const (
	// CutOffDemand goes to the metadata group. The leader of the group asks the nodes of the consumers to end them.
	CutOffDemand CutOffStep = iota + 1
	// CutOffRelease goes to the metadata group too. The node of the consumers has ended them.
	CutOffRelease
	// CutOffDrop goes to the group itself, and removes the consumers. Their process lives, so their messages count no failure.
	CutOffDrop
)

// CutOff is one step in the removal of consumers whose node cannot reach their Raft group. Only CutOffDrop changes a machine. A step may
// be late or repeated, because the ID of a consumer is never used again. It needs RulesResilience.
type CutOff struct {
	Step      CutOffStep
	Group     uint64
	Consumers []model.ConsumerID // ascending
}

// AppendTo appends the command. Only a drop carries the time, since only it can cause deliveries.
func (c CutOff) AppendTo(dst []byte, at model.Instant) []byte {
	if c.Step != CutOffDrop {
		at = 0
	}
	dst = append(model.AppendHeader(dst, model.CmdCutOff, at), byte(c.Step))
	dst = wire.AppendUvarint(dst, c.Group)
	dst = wire.AppendUvarint(dst, uint64(len(c.Consumers)))
	for _, id := range c.Consumers {
		dst = wire.AppendUint64(dst, uint64(id))
	}
	return dst
}

func decodeCutOff(r *wire.Reader) CutOff {
	c := CutOff{Step: CutOffStep(r.Byte()), Group: r.Uvarint()}
	for range r.Count(8) {
		c.Consumers = append(c.Consumers, model.ConsumerID(r.Uint64()))
	}
	if c.Step < CutOffDemand || c.Step > CutOffDrop || !slices.IsSorted(c.Consumers) {
		r.Fail()
	}
	return c
}

// CutOffIn decodes a command that has been applied. ok is false if it is of another kind.
func CutOffIn(cmd []byte) (c CutOff, ok bool) {
	if model.CommandKind(cmd[0]) != model.CmdCutOff {
		return c, false
	}
	r := wire.NewReader(cmd[model.CommandHeader:])
	return decodeCutOff(&r), true
}

// KnowsCutOffs reports whether all replicas of m, and those of the metadata group, can apply a CutOff.
func (m *Machine) KnowsCutOffs() bool { return m.rules.knowsCutOffs() }

// cutOff carries out a CmdCutOff. The consumers are removed together, so that none of them gets the messages of another.
func (m *Machine) cutOff(r *wire.Reader, out []Effect) []Effect {
	c := decodeCutOff(r)
	mustDecode(model.CmdCutOff, r.Done())
	if c.Step != CutOffDrop {
		return out
	}
	gone := func(id model.ConsumerID) bool {
		_, named := slices.BinarySearch(c.Consumers, id)
		return named
	}
	for _, q := range m.Order {
		q = m.queue(q.Def.ID)
		out = m.advance(q, q.leaveAll(gone, false, out))
	}
	return out
}

// ConsumersOf returns the consumers of the session of a node, other than unclaimed ones, in ascending order.
func (m *Machine) ConsumersOf(session uint32) (ids []model.ConsumerID) {
	for _, q := range m.Order {
		for _, c := range q.consumers.All() {
			if c.ID().Session() == session && !c.Unclaimed() {
				ids = append(ids, c.ID())
			}
		}
	}
	slices.Sort(ids)
	return ids
}
