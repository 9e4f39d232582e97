package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// blockedPublishes is the order of the publishes that were told to wait. Each has the next turn, from 0. The machine does not hear of
// publishers that gave up; their turns are over when a later one comes in.
type blockedPublishes struct {
	given   uint64 // turns given
	over    uint64 // turns below are over; at most given
	stalled bool   // a publish did not fit, so those that were proposed together with it wait too
}

// end says that a turn is over, if it was given, and with it all turns before it.
func (t *blockedPublishes) end(turn uint64) {
	if turn < t.given {
		t.over = max(t.over, turn+1)
	}
}

// AppendBlockedEnqueue appends the beginning of a command for a publish that was told to wait: its turn, and whether it is the first of
// those that are proposed together. The target, which is one queue, and the message follow, as in an enqueue.
func AppendBlockedEnqueue(dst []byte, at model.Instant, turn uint64, first bool) []byte {
	return wire.AppendBool(wire.AppendUvarint(model.AppendHeader(dst, model.CmdBlockedEnqueue, at), turn), first)
}

// blockedEnqueue is an enqueue to one queue, of a publish that was told to wait there. first marks the first of the publishes that are
// proposed together: if one of them does not fit, those behind it must not overtake it.
func (m *Machine) blockedEnqueue(ref engine.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	turn, first := r.Uvarint(), r.Bool()
	if r.Count(1) != 1 {
		r.Fail()
	}
	id := model.QueueID(r.Uvarint())
	var a model.Attributes
	a.Decode(r)
	mustDecode(model.CmdBlockedEnqueue, r.Err())
	if a.ReadyAt != 0 {
		m.onMachineTime(&a)
	}
	q := m.queue(id)
	if q == nil {
		return Applied{Answer: engine.Answer{Code: AnswerGone}}, out
	}
	out = m.advance(q, out)
	no := Refusal{Queue: id, Why: RefusedWaits, Size: a.UncompressedSize(size), Turn: turn}
	q.blocked.stalled = q.blocked.stalled && !first
	switch {
	case q.sealedForPublish():
		q.blocked.stalled = q.blocked.given > 0
	case q.isDuplicate(&a, r) || q.Def.Evicts() && !q.tooLarge(no.Size): // an update has made it evict
		no.Why = 0
	case q.tooLarge(no.Size):
		no.Why = RefusedLarge
		q.Count.Rejected++
	case q.blocked.stalled:
	case !q.fits(no.Size):
		q.blocked.stalled = q.blocked.given > 0
	default:
		no.Why = 0
	}
	if no.Why == 0 {
		q.blocked.end(turn)
		var res Applied
		before := q.Count.Duplicates
		res.Kept, out = m.admit(q, ref, no.Size, &a, r, out)
		if q.Count.Duplicates > before {
			res.Answer.Data = duplicateData
		}
		return res, out
	}
	return Applied{Answer: refusedAnswer(0, []Refusal{no})}, out
}

// AppendTo encodes the turns for a snapshot: how many were given and, if any was, how many are over, and stalled.
func (t blockedPublishes) appendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, t.given)
	if t.given == 0 {
		return dst
	}
	return wire.AppendBool(wire.AppendUvarint(dst, t.over), t.stalled)
}

func decodeBlockedPublishes(r *wire.Reader) (t blockedPublishes) {
	t.given = r.Uvarint()
	if t.given > 0 {
		t.over = r.Uvarint()
		t.stalled = r.Bool()
	}
	if t.over > t.given {
		r.Fail()
	}
	return t
}
