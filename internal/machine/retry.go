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
		p, _ = model.DecodeRetryPolicy([]byte(q.extraOf(e).retry)) // it was checked on arrival
	}
	return p
}

// maxRetries returns the retry limit of e. In the parking queue no message dies of failures, because Replay would then send it back there,
// and not to the queue that it belongs in.
func (q *Queue) maxRetries(e *Entry) int {
	if q.Def.ID == model.ParkingID {
		return q.Def.MaxRetries
	}
	return cmp.Or(q.retryPolicyOf(e).Limit, q.Def.MaxRetries)
}

// fail handles a failed delivery. The message is dead-lettered if it has exceeded its retry limit, and else requeued after pause.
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

// retryBackoff returns the delay with which e is retried after its next failure.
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

// scatter returns the pseudo-random number for the jitter of one failure. It is a hash, so every replica computes the same number.
func scatter(id model.QueueID, seq uint64, failures uint32) uint64 {
	return route.Mix64(route.Mix64(route.Mix64(uint64(id))^seq) ^ uint64(failures))
}

// requeueAfter makes e ready again at its old place, after a delay if pause is positive.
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
