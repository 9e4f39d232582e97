package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// blockedPublishes keeps the publishes that wait for room in order. Each gets the next turn, counted from 0. The machine does not learn of
// publishers that give up; their turns end when a later one is admitted.
type blockedPublishes struct {
	given   uint64 // how many turns have been given out
	over    uint64 // all turns below this one have ended; at most given
	stalled bool   // a publish did not fit, so those that were proposed with it must wait too
}

// end ends a turn, if it has been given out, and all turns before it.
func (t *blockedPublishes) end(turn uint64) {
	if turn < t.given {
		t.over = max(t.over, turn+1)
	}
}

// AppendBlockedEnqueue appends the start of a command that retries a blocked publish: its turn, and whether it is the first of the
// publishes that are proposed together. The target, which is a single queue, and the message follow, as in a CmdEnqueue.
func AppendBlockedEnqueue(dst []byte, at model.Instant, turn uint64, first bool) []byte {
	return wire.AppendBool(wire.AppendUvarint(model.AppendHeader(dst, model.CmdBlockedEnqueue, at), turn), first)
}

// blockedEnqueue retries a blocked publish to one queue. first marks the first of the publishes that are proposed together. If one of them
// does not fit, the later ones must not overtake it.
func (m *Machine) blockedEnqueue(ref engine.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	turn, first := r.Uvarint(), r.Bool()
	if r.Count(1) != 1 {
		r.Fail()
	}
	id := model.QueueID(r.Uvarint())
	var in incoming
	in.decode(ref, size, *r)
	if in.ReadyAt != 0 {
		m.onMachineTime(&in.Attributes)
	}
	q := m.queue(id)
	if q == nil {
		return Applied{Answer: engine.Answer{Code: AnswerGone}}, out
	}
	out = m.advance(q, out)
	no := Refusal{Queue: id, Why: RefusedWaits, Size: in.size, Turn: turn}
	q.blocked.stalled = q.blocked.stalled && !first
	switch {
	case q.groupRefuses(&in):
		no = q.groupRefusal(&in)
		q.Count.Rejected++
		if !q.blocked.stalled { // otherwise earlier turns still wait
			q.blocked.end(turn)
		}
	case q.sealedForPublish():
		q.blocked.stalled = q.blocked.given > 0
	case q.isDuplicate(&in) || q.Def.Evicts() && !q.tooLarge(no.Size): // an update has changed the overflow policy
		no.Why = 0
	case q.tooLarge(no.Size):
		no.Why = RefusedLarge
		q.Count.Rejected++
	case q.blocked.stalled:
	case !q.fits(q.counted(&in)):
		q.blocked.stalled = q.blocked.given > 0
	default:
		no.Why = 0
	}
	if no.Why == 0 {
		q.blocked.end(turn)
		var res Applied
		before := q.Count.Duplicates
		res.Kept, out = m.admit(q, &in, fromPublish, out)
		if q.Count.Duplicates > before {
			res.Answer.Data = duplicateData
		}
		return res, out
	}
	return Applied{Answer: refusedAnswer(0, []Refusal{no})}, out
}

// appendTo encodes t for a snapshot: given and, unless that is 0, over and stalled.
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
