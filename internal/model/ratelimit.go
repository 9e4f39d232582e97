package model

import (
	"cmp"
	"math/bits"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxRate is the limit of Rate.Deliveries and Rate.Burst.
const MaxRate = 1_000_000_000

// Rate limits how fast a queue delivers messages, as bourse.Rate describes it. The zero value is no limit. Any period of length w has at
// most Burst + w*Deliveries/Per deliveries, rounded down. A queue that always has messages and consumers with room reaches that number.
type Rate struct {
	Deliveries int           // 1 to MaxRate; 0: no limit
	Per        time.Duration // 1ns to MaxDelay; default a second
	Burst      int           // deliveries that can be made at once; default Deliveries
}

// Validate checks the fields. Errors name them as fields of Queue.Rate.
func (r Rate) Validate() *engine.InvalidError {
	switch {
	case r.Deliveries < 0 || r.Deliveries > MaxRate:
		return engine.Invalid("Queue.Rate.Deliveries", "is %d, want 0 to %d", r.Deliveries, MaxRate)
	case r.Per < 0 || r.Per > MaxDelay:
		return engine.Invalid("Queue.Rate.Per", "is %v, want 0 to %v", r.Per, time.Duration(MaxDelay))
	case r.Burst < 0 || r.Burst > MaxRate:
		return engine.Invalid("Queue.Rate.Burst", "is %d, want 0 to %d", r.Burst, MaxRate)
	case r.Deliveries == 0 && r.Per != 0:
		return engine.Invalid("Queue.Rate.Per", "is set, but the Rate has no Deliveries")
	case r.Deliveries == 0 && r.Burst != 0:
		return engine.Invalid("Queue.Rate.Burst", "is set, but the Rate has no Deliveries")
	case r.Deliveries == 0:
		return nil
	}
	r = r.withDefaults()
	high, low := bits.Mul64(uint64(r.Burst), uint64(r.Per))
	if n := uint64(r.Deliveries); high >= n || quotient(high, low, n) > uint64(MaxDelay) {
		return engine.Invalid("Queue.Rate.Burst", "is %d, which takes more than %v to refill", r.Burst, time.Duration(MaxDelay))
	}
	return nil
}

func (r Rate) withDefaults() Rate {
	if r.Deliveries != 0 {
		r.Per = cmp.Or(r.Per, time.Second)
		r.Burst = cmp.Or(r.Burst, r.Deliveries)
	}
	return r
}

func (r Rate) appendTo(dst []byte) []byte {
	dst = wire.AppendVarint(dst, int64(r.Deliveries))
	dst = wire.AppendVarint(dst, int64(r.Per))
	return wire.AppendVarint(dst, int64(r.Burst))
}

func decodeRate(r *wire.Reader) Rate {
	return Rate{Deliveries: r.Int(), Per: time.Duration(r.Varint()), Burst: r.Int()}
}

// TokenBucket is stored as the time at which the bucket is full again if nothing is delivered until then. That time is exact: Full
// nanoseconds plus Fraction/Deliveries of a nanosecond. Once the time has passed the bucket is full, so the zero value is a full bucket.
type TokenBucket struct {
	Full     Instant
	Fraction uint32
}

// Span returns how long n tokens take to refill: whole nanoseconds, and fraction/Deliveries of one. n is at most Burst.
func (r Rate) Span(n int) (whole Instant, fraction uint32) {
	high, low := bits.Mul64(uint64(n), uint64(r.Per))
	q, rest := bits.Div64(high, low, uint64(r.Deliveries))
	return Instant(q), uint32(rest)
}

// OpensAt returns the first time at which b has a token.
func (r Rate) OpensAt(b TokenBucket) Instant {
	whole, fraction := r.Span(r.Burst - 1)
	at := b.Full - whole
	if b.Fraction > fraction {
		at++
	}
	return at
}

// Take returns b after a delivery at now, for which b had a token. Time advances in whole nanoseconds, so a bucket that became full within
// the last nanosecond keeps its fraction. Otherwise a rate whose interval is not a whole number of nanoseconds would fall behind.
func (r Rate) Take(b TokenBucket, now Instant) TokenBucket {
	if b.Full < now-1 || b.Full == now-1 && b.Fraction == 0 {
		b = TokenBucket{Full: now}
	}
	whole, fraction := r.Span(1)
	b.Full += whole
	b.Fraction += fraction
	if b.Fraction >= uint32(r.Deliveries) {
		b.Fraction -= uint32(r.Deliveries)
		b.Full++
	}
	return b
}

// Tokens returns how many whole tokens b has at the time now.
func (r Rate) Tokens(b TokenBucket, now Instant) int {
	if b.Full < now {
		return r.Burst
	}
	high, low := bits.Mul64(uint64(b.Full-now), uint64(r.Deliveries))
	low, carry := bits.Add64(low, uint64(b.Fraction)+uint64(r.Per)-1, 0)
	return r.Burst - int(quotient(high+carry, low, uint64(r.Per)))
}

// BucketWith returns a bucket that has n tokens at the time now, or Burst if that is less.
func (r Rate) BucketWith(n int, now Instant) TokenBucket {
	if n >= r.Burst {
		return TokenBucket{}
	}
	whole, fraction := r.Span(r.Burst - n)
	return TokenBucket{now + whole, fraction}
}

// Refund returns b with one more token.
func (r Rate) Refund(b TokenBucket, now Instant) TokenBucket {
	whole, fraction := r.Span(1)
	if b.Fraction < fraction {
		b.Fraction += uint32(r.Deliveries)
		whole++
	}
	b.Full = b.Full - whole
	b.Fraction = b.Fraction - fraction
	if b.Full < now {
		return TokenBucket{}
	}
	return b
}

// quotient returns the 128-bit number high:low divided by by, which must be greater than high.
func quotient(high, low, by uint64) uint64 {
	q, _ := bits.Div64(high, low, by)
	return q
}
