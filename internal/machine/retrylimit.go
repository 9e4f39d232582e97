package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// fail takes back a message whose delivery has failed. It is dead if that was one failure too many, and else ready again after pause.
func (q *Queue) fail(e Entry, pause time.Duration, note string, out []Effect) []Effect {
	e.Failures++
	q.Count.Failed++
	if !q.spares && model.OverLimit(e.Failures, q.maxRetries(&e)) {
		return q.kill(e, model.DeadLimit, note, out)
	}
	q.bump(&e)
	q.rest(e, pause)
	return out
}
