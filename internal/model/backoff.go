package model

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of a Backoff.
const (
	MaxBackoffFactor = 10
	MaxPauses        = 64 // entries of Backoff.Pauses
)

// Backoff is the delay before a failed message is retried, as bourse.Backoff describes it. The zero value retries at once. The n-th failure
// of a message is followed by a delay of
//
//	min(Min * Factor^(n-1), Max) * (1 ± Jitter)
//
// With Pauses, the delay is the n-th entry, or the last if there are fewer. No delay exceeds MaxDelay.
type Backoff struct {
	Min    time.Duration
	Max    time.Duration   // default Min, which gives a constant delay
	Factor float64         // 1 to MaxBackoffFactor, rounded to 0.01; default 2
	Pauses []time.Duration // instead of Min, Max and Factor
	Jitter float64         // the fraction by which a delay varies: 0 to 1, rounded to 0.01
	AtTail bool            // after the delay, the message goes to the end of its level and not to its old place
}

// Validate checks the fields. Errors name them as fields of Queue.Retry.
func (b Backoff) Validate() *engine.InvalidError {
	switch {
	case b.Min < 0:
		return engine.Invalid("Queue.Retry.Min", "is %v, which is negative", b.Min)
	case b.Max < 0:
		return engine.Invalid("Queue.Retry.Max", "is %v, which is negative", b.Max)
	case b.Min > MaxDelay:
		return engine.Invalid("Queue.Retry.Min", "is %v, the limit is %v", b.Min, MaxDelay)
	case b.Max > MaxDelay:
		return engine.Invalid("Queue.Retry.Max", "is %v, the limit is %v", b.Max, MaxDelay)
	case b.Min == 0 && b.Max > 0:
		return engine.Invalid("Queue.Retry.Max", "is %v, but Min is not set", b.Max)
	case b.Max > 0 && b.Min > b.Max:
		return engine.Invalid("Queue.Retry.Min", "is %v, more than Max, %v", b.Min, b.Max)
	case b.Factor != 0 && !(b.Factor >= 1 && b.Factor <= MaxBackoffFactor): // the negation also rejects NaN
		return engine.Invalid("Queue.Retry.Factor", "is %v, want 1 to %d", b.Factor, MaxBackoffFactor)
	case b.Factor != 0 && b.Max == 0:
		return engine.Invalid("Queue.Retry.Factor", "is %v, but Max is not set", b.Factor)
	case !(b.Jitter >= 0 && b.Jitter <= 1):
		return engine.Invalid("Queue.Retry.Jitter", "is %v, want 0 to 1", b.Jitter)
	case b.Jitter != 0 && b.Min == 0 && len(b.Pauses) == 0:
		return engine.Invalid("Queue.Retry.Jitter", "is %v, but there is no backoff: set Min or Pauses", b.Jitter)
	case len(b.Pauses) > MaxPauses:
		return engine.Invalid("Queue.Retry.Pauses", "has %d entries, the limit is %d", len(b.Pauses), MaxPauses)
	case len(b.Pauses) > 0 && b.Min != 0:
		return engine.Invalid("Queue.Retry.Pauses", "is set together with Min")
	}
	for i, d := range b.Pauses {
		if d < 0 || d > MaxDelay {
			return engine.Invalid("Queue.Retry.Pauses", "has %v at %d, want 0 to %v", d, i, MaxDelay)
		}
	}
	return nil
}

// WithDefaults returns b with its defaults, and with Factor and Jitter rounded as they are stored.
func (b Backoff) WithDefaults() Backoff {
	b.Max = cmp.Or(b.Max, b.Min)
	if b.Factor == 0 && b.Min > 0 {
		b.Factor = 2
	}
	b.Factor = float64(hundredths(b.Factor)) / 100
	b.Jitter = float64(hundredths(b.Jitter)) / 100
	if len(b.Pauses) == 0 {
		b.Pauses = nil
	}
	return b
}

// Clone returns a copy of b that shares no memory with it. b may be nil.
func (b *Backoff) Clone() *Backoff {
	if b == nil {
		return nil
	}
	c := *b
	c.Pauses = slices.Clone(b.Pauses)
	return &c
}

func (b Backoff) appendTo(dst []byte) []byte {
	dst = wire.AppendVarint(dst, int64(b.Min))
	dst = wire.AppendVarint(dst, int64(b.Max))
	dst = wire.AppendUvarint(dst, uint64(hundredths(b.Factor)))
	dst = wire.AppendUvarint(dst, uint64(hundredths(b.Jitter)))
	dst = wire.AppendUvarint(dst, uint64(len(b.Pauses)))
	for _, d := range b.Pauses {
		dst = wire.AppendVarint(dst, int64(d))
	}
	return wire.AppendBool(dst, b.AtTail)
}

// Delay returns the backoff after the n-th failure of a message, without jitter. Each multiplication rounds down to a nanosecond.
func (b Backoff) Delay(n uint32) time.Duration {
	if k := len(b.Pauses); k > 0 {
		return b.Pauses[min(int64(n), int64(k))-1]
	}
	d, factor := b.Min, time.Duration(hundredths(b.Factor))
	for i := uint32(1); i < n && d < b.Max; i++ {
		next := d/100*factor + d%100*factor/100
		if next <= d { // too short to grow, or Factor is 1
			break
		}
		d = min(next, b.Max)
	}
	return d
}

// WithJitter changes the delay d by up to ±Jitter of it. h is a uniformly distributed number that chooses the amount.
func (b Backoff) WithJitter(d time.Duration, h uint64) time.Duration {
	share := time.Duration(hundredths(b.Jitter))
	most := d/100*share + d%100*share/100
	return min(d-most+time.Duration(h%uint64(2*most+1)), MaxDelay)
}

// hundredths converts a factor or a fraction to the integer that is stored and computed with, so that all platforms agree.
func hundredths(f float64) int64 { return int64(math.Round(f * 100)) }

func decodeBackoff(r *wire.Reader) Backoff {
	b := Backoff{Min: time.Duration(r.Varint()), Max: time.Duration(r.Varint())}
	factor, jitter := r.Uvarint(), r.Uvarint()
	if factor > MaxBackoffFactor*100 || jitter > 100 {
		r.Fail()
	}
	b.Factor = float64(factor) / 100
	b.Jitter = float64(jitter) / 100
	n := r.Count(1)
	if n > MaxPauses {
		r.Fail()
		return b
	}
	for range n {
		b.Pauses = append(b.Pauses, time.Duration(r.Varint()))
	}
	b.AtTail = r.Bool()
	return b
}
