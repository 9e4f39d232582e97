package machine

import "github.com/boursemq/bourse/internal/model"

// raised returns the level to which aging has raised e. If the time at is before its arrival, e has not risen.
func (q *Queue) raised(e *Entry, at model.Instant) int {
	top, level := q.Def.Priorities-1, int(e.Level)
	if a := q.Def.Fairness.Aging; a > 0 {
		if steps := max(0, int64(at-e.Arrived)) / int64(a); steps < int64(top-level) {
			return level + int(steps)
		}
		return top
	}
	return level
}

// bump raises a failed message by one level, if the queue has BumpOnRedelivery.
func (q *Queue) bump(e *Entry) {
	if q.Def.BumpOnRedelivery && int(e.Level) < q.Def.Priorities-1 {
		e.Level++
	}
}
