package machine

import "github.com/boursemq/bourse/internal/model"

// debounce gives the message at p the due time of its duplicate, which has the attributes a. A message that was delivered before keeps its
// time, because that is a backoff, which a publisher must not cut short.
func (q *Queue) debounce(p model.Position, a *model.Attributes) {
	if e, _ := q.entryAt(p); e.Deliveries > 0 {
		return
	}
	if a.ReadyAt <= q.now {
		q.promote(p)
		return
	}
	e := q.takeOut(p)
	q.uncount(&e) // a message joins its group only when its delay is over
	x := q.optionalOf(e)
	x.start = min(a.ReadyAt, q.now+model.Instant(model.MaxDelay))
	x.seq = e.Seq
	x.timed = a.Flags&model.FlagTimeOfDay != 0
	e.HasOptional = true
	q.setOptional(x)
	q.delay(e, x.start)
}
