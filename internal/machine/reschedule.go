package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// errSuspended refuses a new time for a durable job, whose journal has the end of its wait.
var errSuspended = errtext.Errorf("%w: the job is in a Sleep or an Await, whose time its handler has chosen; promote or signal it",
	engine.ErrPrecondition)

// reschedule makes the ready or delayed message at p due at another time, at which its TTL starts too. Until then it does not count against
// its message group. timed says that due stands for a time of day.
func (q *Queue) reschedule(p model.Position, due model.Instant, timed bool) {
	if due <= q.now {
		q.promote(p)
		return
	}
	e := q.takeOut(p)
	if e.Deliveries > 0 && e.Counted { // a snapshot would take its delay for a backoff that holds the group
		x := q.extraOf(&e)
		x.freed = true
		q.setExtra(x)
	}
	q.uncount(&e)
	x := q.optionalOf(e)
	x.start = min(due, q.now+model.Instant(model.MaxDelay))
	x.seq = e.Seq
	x.timed = timed && e.Deliveries == 0 // a correction of the wall clock moves no backoff
	e.HasOptional = true
	q.setOptional(x)
	q.delay(e, x.start)
}

// debounce gives the message at p the due time of its duplicate, which has the attributes a. A message that was delivered before keeps its
// time, because that is a backoff, which a publisher must not cut short.
func (q *Queue) debounce(p model.Position, a *model.Attributes) {
	if e, _ := q.entryAt(p); e.Deliveries == 0 {
		q.reschedule(p, a.ReadyAt, a.Flags&model.FlagTimeOfDay != 0)
	}
}
