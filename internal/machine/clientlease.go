package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A client of package remote keeps running its handlers when its server goes. So its consumers have a lease, and are not detached with the
// session of their broker. They become orphans: they keep their deliveries, get no new ones, and are detached when the lease ends, unless
// the client has claimed them through another server (clientclaim.go).
//
// The client cancels its handlers less than a lease after its last contact with a server. A consumer becomes an orphan after that contact,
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
	return m.attachWith(c.Attach, func(added *ledger.Consumer) { added.BeginLease(c.ClientLease, c.LastTag) }, out)
}

// Leave is the command with which a server that stops makes an orphan of a consumer. A consumer without a lease is detached.
type Leave Detach

// AppendTo appends the command.
func (c Leave) AppendTo(dst []byte, at model.Instant) []byte {
	return Detach(c).appendFields(model.AppendHeader(dst, model.CmdLeave, at))
}

// applyLeased is Apply for the commands of clients' leases. r is behind the header.
func (m *Machine) applyLeased(kind model.CommandKind, r *wire.Reader, out []Effect) (answer engine.Answer, _ []Effect) {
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
	m.NeedsCheckpoint = true
	return answer, out
}

// leave is detach for a consumer whose server has gone.
func (q *Queue) leave(id model.ConsumerID, lost bool, out []Effect) []Effect {
	c := q.consumers.Find(id)
	switch {
	case c == nil || c.Orphaned():
		return out
	case !c.HasLease() || c.Detaching():
		return q.detach(id, lost, out)
	}
	q.consumers.Orphan(c, lost, q.now)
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

// expireOrphans detaches the orphans whose lease is over.
func (q *Queue) expireOrphans(out []Effect) []Effect {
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
