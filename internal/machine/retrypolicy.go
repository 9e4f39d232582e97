package machine

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// retryPolicy is Message.MaxRetries and Message.Retry. The machine applies it, since most failures are not reported by a handler that
// could: missed deadlines, lost consumers, crashes.
type retryPolicy struct {
	limit   int      // 0: that of the queue
	backoff *Backoff // nil: that of the queue
}

func (m *Message) retryPolicy() retryPolicy { return retryPolicy{m.MaxRetries, m.Retry} }

// OwnRetries reports whether m overrides the retry limit or the backoff of its queue.
func (m *Message) OwnRetries() bool { return m.MaxRetries != 0 || m.Retry != nil }

// validate checks p as fields of a message, whose names begin with prefix.
func (p retryPolicy) validate(prefix string) *engine.InvalidError {
	switch {
	case p.limit < NoRetry || p.limit > math.MaxInt32:
		return engine.Invalid(prefix+"Message.MaxRetries", "is %d, want 0 to %d, NoLimit or NoRetry", p.limit, math.MaxInt32)
	case p.backoff == nil:
		return nil
	case p.backoff.AtTail:
		return engine.Invalid(prefix+"Message.Retry.AtTail", "is set, but the order of a queue is not up to one message: use Queue.Retry")
	}
	err := p.backoff.Validate()
	if err != nil {
		err.Field = prefix + "Message" + strings.TrimPrefix(err.Field, "Queue")
	}
	return err
}

// appendTo appends the limit and, if there is one, the backoff. The zero value has no bytes.
func (p retryPolicy) appendTo(dst []byte) []byte {
	if p == (retryPolicy{}) {
		return dst
	}
	dst = wire.AppendVarint(dst, int64(p.limit))
	if p.backoff != nil {
		dst = p.backoff.appendTo(dst)
	}
	return dst
}

func decodeRetryPolicy(b []byte) (p retryPolicy, err error) {
	if len(b) == 0 {
		return p, nil
	}
	r := wire.NewReader(b)
	p.limit = r.Int()
	if r.Len() > 0 {
		p.backoff = new(decodeBackoff(&r))
	}
	return p, r.Done()
}

// validRetry reports whether b is what appendTo writes for a valid policy.
func validRetry(b []byte) bool {
	p, err := decodeRetryPolicy(b)
	return err == nil && p.validate("") == nil && (len(b) == 0 || p != retryPolicy{})
}

// backoffText describes b, which may be nil, as it is stored.
func backoffText(b *Backoff) string {
	if b == nil {
		return "none"
	}
	r := wire.NewReader(b.appendTo(nil))
	return fmt.Sprintf("%+v", decodeBackoff(&r))
}

// retryPolicyOf returns the policy of e. It is the zero value for most messages.
func (q *Queue) retryPolicyOf(e *Entry) (p retryPolicy) {
	if btree.Len(q.extras) > 0 {
		p, _ = decodeRetryPolicy([]byte(q.extraOf(e).retry)) // it was checked when it came
	}
	return p
}

// maxRetries returns the retry limit of e. No message dies of failures in the parking queue: Replay would then lead back there, and not to
// the queue that the message belongs in.
func (q *Queue) maxRetries(e *Entry) int {
	if q.Def.ID == ParkingID {
		return q.Def.MaxRetries
	}
	return cmp.Or(q.retryPolicyOf(e).limit, q.Def.MaxRetries)
}

// OverLimit reports whether so many failures are the death of a message with that retry limit, which is not 0.
func OverLimit(failures uint32, limit int) bool {
	return limit != NoLimit && failures > uint32(max(limit, 0))
}
