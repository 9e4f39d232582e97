package model

import (
	"fmt"
	"math"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// RetryPolicy is Message.MaxRetries and Message.Retry. The machine applies the policy, and not the handler, because many failures never
// reach a handler: missed deadlines, lost consumers and crashes.
//
// The wait before a retry has these names. A Backoff is the rule for it, and Message.Retry and Queue.Retry are the fields that hold such a
// rule. The delay is the duration that the rule gives for one failure. Settle.Pause is a delay that the consumer has chosen instead.
type RetryPolicy struct {
	Limit   int      // 0: that of the queue
	Backoff *Backoff // nil: that of the queue
}

func (m *Message) retryPolicy() RetryPolicy { return RetryPolicy{m.MaxRetries, m.Retry} }

// OwnRetries reports whether m overrides the retry limit or the backoff of its queue.
func (m *Message) OwnRetries() bool { return m.MaxRetries != 0 || m.Retry != nil }

// validate checks p as fields of a message. An error names the field with prefix before it.
func (p RetryPolicy) validate(prefix string) *engine.InvalidError {
	switch {
	case p.Limit < NoRetry || p.Limit > math.MaxInt32:
		return engine.Invalid(prefix+"Message.MaxRetries", "is %d, want 0 to %d, NoLimit or NoRetry", p.Limit, math.MaxInt32)
	case p.Backoff == nil:
		return nil
	case p.Backoff.AtTail:
		return engine.Invalid(prefix+"Message.Retry.AtTail", "is set, but the order of a queue is not up to one message: use Queue.Retry")
	}
	err := p.Backoff.Validate()
	if err != nil {
		err.Field = prefix + "Message" + strings.TrimPrefix(err.Field, "Queue")
	}
	return err
}

// appendTo appends the limit and, if there is one, the backoff. The zero value has no bytes.
func (p RetryPolicy) appendTo(dst []byte) []byte {
	if p == (RetryPolicy{}) {
		return dst
	}
	dst = wire.AppendVarint(dst, int64(p.Limit))
	if p.Backoff != nil {
		dst = p.Backoff.appendTo(dst)
	}
	return dst
}

// DecodeRetryPolicy decodes the policy that DecodeJob returns. It does not validate the values.
func DecodeRetryPolicy(b []byte) (p RetryPolicy, err error) {
	if len(b) == 0 {
		return p, nil
	}
	r := wire.NewReader(b)
	p.Limit = r.Int()
	if r.Len() > 0 {
		p.Backoff = new(decodeBackoff(&r))
	}
	return p, r.Done()
}

// ValidRetry reports whether b is what RetryPolicy.appendTo writes for a valid policy.
func ValidRetry(b []byte) bool {
	p, err := DecodeRetryPolicy(b)
	return err == nil && p.validate("") == nil && (len(b) == 0 || p != RetryPolicy{})
}

// backoffText describes b, which may be nil, as it is stored.
func backoffText(b *Backoff) string {
	if b == nil {
		return "none"
	}
	r := wire.NewReader(b.appendTo(nil))
	return fmt.Sprintf("%+v", decodeBackoff(&r))
}

// OverLimit reports whether a message with that many failures has exceeded a retry limit, which is not 0.
func OverLimit(failures uint32, limit int) bool {
	return limit != NoLimit && failures > uint32(max(limit, 0))
}
