package machine

import (
	"github.com/boursemq/bourse/internal/model"
)

// This file has what Settings.StrictLimits and Settings.DeadLetterRefused add to maxlength.go and evict.go.

// excess returns the message to evict if q has strict limits and is above them. Messages that a paced machine has yet to deliver need no
// room.
func (q *Queue) excess() (model.Position, bool) {
	if !q.Def.StrictLimits || !q.Def.Evicts() || q.salvaging || !q.Def.Exceeds(q.lengthForEviction()) || q.share > 0 && q.canDeliver() {
		return model.Position{}, false
	}
	return q.victim()
}

func (q *Queue) hasExcess() bool {
	_, found := q.excess()
	return found
}

// evictExcess brings q within its strict limits, whatever has put it above them. Ticks do what exceeds one step.
func (q *Queue) evictExcess(out []Effect) []Effect {
	for range evictStep {
		p, found := q.excess()
		if !found {
			break
		}
		out = q.evicted(q.takeOut(p), out)
	}
	return out
}

// deadLettersRefused reports whether a message that does not fit is dead-lettered.
func (q *Queue) deadLettersRefused() bool {
	return q.Def.DeadLetterRefused && q.Def.DeadLetter.HasTarget() && !q.sealedForPublish()
}

// deadLetterRefused stores a message that does not fit, as a dead letter. Neither its id nor its stamp is remembered, because its publisher
// is told of the refusal and may try again.
func (m *Machine) deadLetterRefused(q *Queue, in *incoming, from origin, out []Effect) []Effect {
	refused := *in
	refused.anonymous = true
	if p, _, found := q.searchIndexed(q.insert(&refused, from)); found {
		out = q.evicted(q.takeOut(p), out)
	}
	return m.advance(q, out)
}
