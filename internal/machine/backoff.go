package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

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
