package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// fail takes back a message whose delivery has failed. It is dead if that was one failure too many, and else ready again after pause.
func (q *Queue) fail(e Entry, pause time.Duration, note string, out []Effect) []Effect {
	e.Failures++
	q.Count.Failed++
	if !q.salvaging && model.OverLimit(e.Failures, q.maxRetries(&e)) {
		return q.deadLetter(e, model.DeadLimit, note, out)
	}
	q.bump(&e)
	q.requeueAfter(e, pause)
	return out
}
