package machine

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// retryPolicyOf returns the policy of e. It is the zero value for most messages.
func (q *Queue) retryPolicyOf(e *Entry) (p model.RetryPolicy) {
	if btree.Len(q.extras) > 0 {
		p, _ = model.DecodeRetryPolicy([]byte(q.extraOf(e).retry)) // it was checked when it came
	}
	return p
}

// maxRetries returns the retry limit of e. No message dies of failures in the parking queue: Replay would then lead back there, and not to
// the queue that the message belongs in.
func (q *Queue) maxRetries(e *Entry) int {
	if q.Def.ID == model.ParkingID {
		return q.Def.MaxRetries
	}
	return cmp.Or(q.retryPolicyOf(e).Limit, q.Def.MaxRetries)
}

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

// retryBackoff returns how long e pauses after its next failure.
func (q *Queue) retryBackoff(e *Entry) time.Duration {
	retry := &q.Def.Retry
	if own := q.retryPolicyOf(e).Backoff; own != nil {
		*own = own.WithDefaults()
		retry = own
	}
	n := e.Failures + 1
	d := retry.Delay(n)
	if retry.Jitter == 0 {
		return d
	}
	return retry.WithJitter(d, scatter(q.Def.ID, e.Seq, n))
}

// scatter returns a number that looks random, and is the same for the same failure wherever it is computed.
func scatter(id model.QueueID, seq uint64, failures uint32) uint64 {
	return route.Mix64(route.Mix64(route.Mix64(uint64(id))^seq) ^ uint64(failures))
}

// requeueAfter makes e ready after a pause, at its old place.
func (q *Queue) requeueAfter(e Entry, pause time.Duration) {
	if pause <= 0 {
		q.insertReady(e)
		return
	}
	if q.Def.BackoffFreesGroup || q.extras != nil {
		q.freeGroup(&e)
	}
	q.delay(e, q.now+model.Instant(pause))
}
