package apijson

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
)

// This file has the settings that messages and message groups share with queues.

// Retry is the JSON form of a bourse.Backoff.
type Retry struct {
	Min    Millis   `json:"min_ms,omitempty"`
	Max    Millis   `json:"max_ms,omitempty"`
	Factor float64  `json:"factor,omitempty"`
	Pauses []Millis `json:"pauses_ms,omitempty"`
	Jitter float64  `json:"jitter,omitempty"`
	AtTail bool     `json:"at_tail,omitempty"`
}

type rateJSON struct {
	Deliveries int    `json:"deliveries"`
	Per        Millis `json:"per_ms"`
	Burst      int    `json:"burst"`
}

// EncodeRetries converts the MaxRetries of a queue or a message. In JSON, an absent value means the default, and 0 means no retry.
func EncodeRetries(n int) *int {
	switch n {
	case 0:
		return nil
	case bourse.NoRetry:
		return new(0)
	}
	return &n
}

// DecodeRetries is the inverse of EncodeRetries.
func DecodeRetries(n *int) (int, error) {
	switch {
	case n == nil:
		return 0, nil
	case *n < bourse.NoLimit:
		return 0, apierror.Invalid("max_retries", "is %d, want 0 or more, or -1 for no limit", *n)
	}
	return cmp.Or(*n, bourse.NoRetry), nil
}

// EncodeBackoff returns the JSON form of b, or nil if b is nil.
func EncodeBackoff(b *bourse.Backoff) *Retry {
	if b == nil {
		return nil
	}
	j := &Retry{Min: Millis(b.Min), Max: Millis(b.Max), Factor: b.Factor, Jitter: b.Jitter, AtTail: b.AtTail}
	for _, pause := range b.Pauses {
		j.Pauses = append(j.Pauses, Millis(pause))
	}
	return j
}

// Backoff is the inverse of EncodeBackoff.
func (j *Retry) Backoff() *bourse.Backoff {
	if j == nil {
		return nil
	}
	b := &bourse.Backoff{Min: time.Duration(j.Min), Max: time.Duration(j.Max), Factor: j.Factor, Jitter: j.Jitter, AtTail: j.AtTail}
	for _, pause := range j.Pauses {
		b.Pauses = append(b.Pauses, time.Duration(pause))
	}
	return b
}

func rateToJSON(r bourse.Rate) *rateJSON {
	if r == (bourse.Rate{}) {
		return nil
	}
	return &rateJSON{r.Deliveries, Millis(r.Per), r.Burst}
}

func (j *rateJSON) rate() bourse.Rate {
	if j == nil {
		return bourse.Rate{}
	}
	return bourse.Rate{Deliveries: j.Deliveries, Per: time.Duration(j.Per), Burst: j.Burst}
}

// EncodeTTL converts a TTL to RabbitMQ's convention: an absent value means no limit, and 0 means that a message may not wait at all.
func EncodeTTL(ttl time.Duration) *Millis {
	if ttl == 0 {
		return nil
	}
	return new(Millis(max(0, ttl)))
}

// DecodeTTL is the inverse of EncodeTTL.
func DecodeTTL(ttl *Millis) time.Duration {
	if ttl == nil {
		return 0
	}
	return cmp.Or(time.Duration(*ttl), bourse.NoWait)
}
