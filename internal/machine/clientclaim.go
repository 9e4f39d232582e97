package machine

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Claim is the command with which a server takes over the consumer that has a key, whether that is an orphan or still has a server. The
// consumer gets a new id, so all commands of its former server are stale from then on. It keeps the deliveries in Tags, and its other
// deliveries are requeued without a failure.
//
// The answer is AnswerAbsent if there is no such consumer, and AnswerStale if a later claim has come first. For AnswerOK see DecodeClaimed.
// A broker fsyncs a claim before it is applied, so that what the answer says is final.
type Claim struct {
	Queue    model.QueueID
	Consumer model.ConsumerID // the new id
	model.ClientLease
	Generation uint64 // rises with each claim of the client, since one that it has given up may still arrive
	Prefetch   int32
	// LastTag is the highest tag that the client has seen. A power cut may have undone that delivery, and no other must get its tag.
	LastTag uint64
	Tags    []uint64 // ascending, and none above LastTag
}

// AppendTo appends the command.
func (c Claim) AppendTo(dst []byte, at model.Instant) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdClaim, at), uint64(c.Queue))
	dst = ledger.AppendClientLease(wire.AppendUvarint(dst, uint64(c.Consumer)), c.ClientLease)
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, c.Generation), uint64(c.Prefetch))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, c.LastTag), uint64(len(c.Tags)))
	before := uint64(0)
	for _, tag := range c.Tags {
		dst = wire.AppendUvarint(dst, tag-before)
		before = tag
	}
	return dst
}

func decodeClaim(r *wire.Reader) Claim {
	c := Claim{
		Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), ClientLease: ledger.DecodeClientLease(r),
		Generation: r.Uvarint(), Prefetch: ledger.DecodePrefetch(r), LastTag: decodeLastTag(r),
	}
	tag := uint64(0)
	for range r.Count(1) {
		step := r.Uvarint()
		if step == 0 || step > c.LastTag-tag {
			r.Fail()
			break
		}
		tag += step
		c.Tags = append(c.Tags, tag)
	}
	if c.Length == 0 {
		r.Fail()
	}
	return c
}

// DecodeClaimed reads the Data of an AnswerOK to a Claim: the consumer's epoch, and the state of each of Claim.Tags.
func DecodeClaimed(data []byte) (epoch uint64, states []model.TagState) {
	r := wire.NewReader(data)
	epoch = r.Uvarint()
	for _, state := range r.Rest() {
		states = append(states, model.TagState(state))
	}
	return epoch, states
}

func (m *Machine) claim(x *Claim, out []Effect) (engine.Answer, []Effect) {
	q := m.queue(x.Queue)
	if q == nil {
		return engine.Answer{Code: AnswerGone}, out
	}
	c := q.consumers.WithKey(x.Key)
	switch {
	case c == nil:
		return engine.Answer{Code: AnswerAbsent}, out
	case x.Generation <= c.Generation() || !m.mayAttach(x.Consumer) || q.consumers.Find(x.Consumer) != nil:
		return engine.Answer{Code: AnswerStale}, out
	}
	if c.Requeue() == ledger.RequeueRecalled {
		out = q.requeueDeliveries(c, math.MaxInt, out)
	}
	states := q.keepOnly(c, x.Tags)
	q.moveHolds(c, x.Consumer, x.Tags)
	takeover := ledger.Takeover{ID: x.Consumer, Length: x.Length, Generation: x.Generation, Prefetch: x.Prefetch, LastTag: x.LastTag}
	q.consumers.Claim(c, takeover, q.now)
	q.orderConsumers()
	out = m.advance(q, out)
	return engine.Answer{Code: AnswerOK, Data: append(wire.AppendUvarint(nil, q.EpochOf(c.ID())), states...)}, out
}

// keepOnly requeues the deliveries of c that are not in tags, and returns the model.TagState of each of tags.
func (q *Queue) keepOnly(c *ledger.Consumer, tags []uint64) []byte {
	states := c.TagStates(tags)
	for s := c.Oldest(); s != model.NoSlot; {
		next := q.ledger.At(s).NextOfHolder()
		if i, named := slices.BinarySearch(tags, q.ledger.At(s).Tag()); named {
			states[i] = byte(model.TagHeld)
			if dv := q.ledger.At(s); dv.Start == ledger.StartedAlone {
				dv.Start = ledger.StartedShared // the new server does not know of it, and may start another suspect
			}
		} else {
			q.insertReady(q.endUnsettled(s))
		}
		s = next
	}
	return states
}

// moveHolds passes the holds of c that are in tags on to its new id, and ends the others.
func (q *Queue) moveHolds(c *ledger.Consumer, id model.ConsumerID, tags []uint64) {
	for _, h := range q.groups.HoldsBetween(c.ID(), 0, lastTag) {
		if _, named := slices.BinarySearch(tags, h.Tag); named {
			q.groups.AddHold(groups.Hold{Consumer: id, Tag: h.Tag, Deadline: h.Deadline, Group: h.Group}) // first, so that the group is never free
			if q.rules.keepsHandlersOnClaim() && q.flows.HasHandler(c.ID(), h.Tag) {
				q.flows.MoveHandler(c.ID(), h.Tag, id) // otherwise endHold would tell the flow that the handler has returned
			}
		}
		q.endHold(h)
	}
}
