package machine

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A client of package remote keeps running its handlers when its server goes. So its consumers have a lease, and are not detached with the
// session of their broker. They become unclaimed: they keep their deliveries, get no new ones, and are detached when the lease ends, unless
// the client has claimed them through another server (clientlease.go).
//
// The client cancels its handlers less than a lease after its last contact with a server. A consumer becomes unclaimed after that contact,
// so the client always gives up first.

// AttachLeased is Attach for a new consumer with a lease. Its tags begin after LastTag. An overlay uses it without a lease, only for that.
type AttachLeased struct {
	Attach
	model.ClientLease
	LastTag uint64
}

// AppendTo appends the command.
func (c AttachLeased) AppendTo(dst []byte, at model.Instant) []byte {
	dst = ledger.AppendClientLease(model.AppendHeader(dst, model.CmdAttachLeased, at), c.ClientLease)
	return c.appendFields(wire.AppendUvarint(dst, c.LastTag))
}

// maxLeasedPulls is the number of consumers from which a queue refuses leases for Get, so that subscriptions still have room.
const maxLeasedPulls = MaxConsumersFirst / 2

func decodeLastTag(r *wire.Reader) uint64 {
	tag := r.Uvarint()
	if tag > model.MaxClaimedTag {
		r.Fail()
	}
	return tag
}

func (m *Machine) attachLeased(c *AttachLeased, out []Effect) (uint64, []Effect) {
	q := m.Queues[c.Queue]
	switch {
	case q == nil:
	case q.consumers.Find(c.Consumer) != nil || q.consumers.WithKey(c.Key) != nil:
		return AnswerStale, out
	case c.Prefetch == 0 && len(q.consumers.All()) >= maxLeasedPulls:
		return AnswerTooMany, out
	}
	return m.attachWith(c.Attach, c, out)
}

// Leave is the command with which a server that stops leaves a consumer unclaimed. A consumer without a lease is detached.
type Leave Detach

// AppendTo appends the command.
func (c Leave) AppendTo(dst []byte, at model.Instant) []byte {
	return Detach(c).appendFields(model.AppendHeader(dst, model.CmdLeave, at))
}

// applyLeased is Apply for the commands of clients' leases. r is behind the header.
func (m *Machine) applyLeased(kind model.CommandKind, r *wire.Reader, out []Effect) (answer logapi.Answer, _ []Effect) {
	//exhaustive:ignore
	switch kind {
	case model.CmdAttachLeased:
		c := AttachLeased{ClientLease: ledger.DecodeClientLease(r), LastTag: decodeLastTag(r), Attach: decodeAttach(r)}
		mustDecode(kind, r.Done())
		answer.Code, out = m.attachLeased(&c, out)
	case model.CmdClaim:
		c := decodeClaim(r)
		mustDecode(kind, r.Done())
		answer, out = m.claim(&c, out)
	default:
		c := decodeDetach(r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			out = m.advance(q, q.leave(c.Consumer, c.Failed, out))
		}
	}
	return answer, out
}

// leave is detach for a consumer whose server has gone.
func (q *Queue) leave(id model.ConsumerID, lost bool, out []Effect) []Effect {
	c := q.consumers.Find(id)
	switch {
	case c == nil || c.Unclaimed():
		return out
	case !c.HasLease() || c.Detaching():
		return q.detach(id, lost, out)
	}
	q.consumers.AwaitClaim(c, lost, q.now)
	return out
}

// leaveAll calls leave for the consumers for which gone returns true.
func (q *Queue) leaveAll(gone func(model.ConsumerID) bool, lost bool, out []Effect) []Effect {
	for _, c := range slices.Clone(q.consumers.All()) {
		if gone(c.ID()) {
			out = q.leave(c.ID(), lost, out)
		}
	}
	return out
}

// expireUnclaimed detaches the unclaimed consumers whose lease is over.
func (q *Queue) expireUnclaimed(out []Effect) []Effect {
	for _, c := range slices.Clone(q.consumers.All()) {
		if ended, lost := c.LeaseEnded(q.now); ended {
			out = q.detach(c.ID(), lost, out)
		}
	}
	return out
}

// lossOf returns the last error of a delivery that was lost with c, and the note of its dead letter.
func (q *Queue) lossOf(c *ledger.Consumer) (lastError, note string) {
	switch {
	case c.HasLease():
		return model.ErrorSessionLost, model.ErrorSessionLost
	case q.rules.notesLostConsumer():
		return model.ErrorLost, model.ErrorLost
	}
	return model.ErrorLost, ""
}

// Claim is the command with which a server takes over the consumer that has a key, whether that is unclaimed or still has a server. The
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

func (m *Machine) claim(x *Claim, out []Effect) (logapi.Answer, []Effect) {
	q := m.queue(x.Queue)
	if q == nil {
		return logapi.Answer{Code: AnswerGone}, out
	}
	c := q.consumers.WithKey(x.Key)
	switch {
	case c == nil:
		return logapi.Answer{Code: AnswerAbsent}, out
	case x.Generation <= c.Generation() || !m.mayAttach(x.Consumer) || q.consumers.Find(x.Consumer) != nil:
		return logapi.Answer{Code: AnswerStale}, out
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
	return logapi.Answer{Code: AnswerOK, Data: append(wire.AppendUvarint(nil, q.EpochOf(c.ID())), states...)}, out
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
			moved := h
			moved.Consumer = id
			q.groups.AddHold(moved) // first, so that the group is never free
			if q.rules.keepsHandlersOnClaim() && q.flows.HasHandler(c.ID(), h.Tag) {
				q.flows.MoveHandler(c.ID(), h.Tag, id) // otherwise endHold would tell the flow that the handler has returned
			}
		}
		q.endHold(h)
	}
}
