package machine

import (
	"cmp"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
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
