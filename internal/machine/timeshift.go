package machine

import (
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// shift adds by to every time that a snapshot of m holds. m must have no consumers and no schedules. Afterwards m is only good for writing
// that snapshot.
func (m *Machine) shift(by model.Instant) {
	move := func(times ...*model.Instant) {
		for _, at := range times {
			if *at != 0 {
				*at += by
			}
		}
	}
	m.Ahead = m.Ahead + by
	m.Offset = m.Offset - by
	move(&m.Now)
	m.senders.Shift(move)
	for _, q := range m.Order {
		q.rewrite(func(e *Entry) {
			q.pinOrigin(e)
			move(&e.Arrived)
		})
		trees.Rewrite(&q.delayed, newDelayed, func(d *delayed) { move(&d.at) })
		trees.Rewrite(&q.dying, newDying, func(d *dying) { move(&d.at) })
		trees.Rewrite(&q.optionals, newOptionals, func(x *optional) { move(&x.start) })
		q.ids.Shift(move)
		q.inbox.Shift(move)
		if q.status != nil {
			q.status.Shift(move)
		}
		q.groups.Shift(move)
		if r := q.retained; r != nil {
			move(&r.dedup.until, &r.inbox.until, &r.status.until)
		}
		q.flows.Shift(move)
		q.archive.finished.Shift(by)
		move(&q.throttle.bucket.Full, &q.lifetime.since, &q.eviction.from)
	}
}

// rewrite changes each message of q in place, so that a long backlog is never in memory twice. q must have no consumers and no view in use.
// change must leave Seq, Level and Size as they are.
func (q *Queue) rewrite(change func(*Entry)) {
	q.ready.Rewrite(change)
	trees.Rewrite(&q.delayed, newDelayed, func(d *delayed) { change(&d.Entry) })
	trees.Rewrite(&q.dying, newDying, func(d *dying) { change(&d.Entry) })
}
