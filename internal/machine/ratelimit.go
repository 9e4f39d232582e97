package machine

import (
	"cmp"
	"math/bits"
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxRate is the limit of Rate.Deliveries and Rate.Burst.
const MaxRate = 1_000_000_000

// Rate bounds how fast a queue delivers messages, as bourse.Rate describes it. The zero value is no bound. In any time w there are at
// most Burst + w*Deliveries/Per deliveries, rounded down, and a queue that always has messages and consumers with room reaches that
// number.
type Rate struct {
	Deliveries int           // 1 to MaxRate; 0: no bound
	Per        time.Duration // 1ns to MaxDelay; default a second
	Burst      int           // deliveries that can be made at once; default Deliveries
}

// Validate checks the fields, as those of Queue.Rate.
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

// compare adds the fields of the setting name in which have is not as r; both have their defaults.
func (r Rate) compare(name string, have Rate, f *route.Differences) {
	f.Add(name+".Deliveries", strconv.Itoa(have.Deliveries), strconv.Itoa(r.Deliveries))
	f.Add(name+".Per", have.Per.String(), r.Per.String())
	f.Add(name+".Burst", strconv.Itoa(have.Burst), strconv.Itoa(r.Burst))
}

func (r Rate) appendTo(dst []byte) []byte {
	dst = wire.AppendVarint(dst, int64(r.Deliveries))
	dst = wire.AppendVarint(dst, int64(r.Per))
	return wire.AppendVarint(dst, int64(r.Burst))
}

func decodeRate(r *wire.Reader) Rate {
	return Rate{Deliveries: r.Int(), Per: time.Duration(r.Varint()), Burst: r.Int()}
}

// bucket is a token bucket: the time at which it is full again if nothing is delivered until then. That time is exact: full, and
// fraction/Deliveries of a nanosecond. Once it has passed the bucket is full, however long ago that was; so the zero value is a full
// bucket.
type bucket struct {
	full     Instant
	fraction uint32
}

// span returns how long n deliveries take, at most Burst: whole nanoseconds, and fraction/Deliveries of one.
func (r Rate) span(n int) (whole Instant, fraction uint32) {
	high, low := bits.Mul64(uint64(n), uint64(r.Per))
	q, rest := bits.Div64(high, low, uint64(r.Deliveries))
	return Instant(q), uint32(rest)
}

// quotient returns the 128-bit number high:low divided by by, which is more than high.
func quotient(high, low, by uint64) uint64 {
	q, _ := bits.Div64(high, low, by)
	return q
}

// opens returns the first time at which b allows a delivery.
func (r Rate) opens(b bucket) Instant {
	whole, fraction := r.span(r.Burst - 1)
	at := b.full - whole
	if b.fraction > fraction {
		at++
	}
	return at
}

// spent returns b after a delivery at now, which b allowed. Time comes in whole nanoseconds. So a bucket that became full within the last
// one is not late, and keeps the fraction: else a rate that is no whole number of nanoseconds would fall behind.
func (r Rate) spent(b bucket, now Instant) bucket {
	if b.full < now-1 || b.full == now-1 && b.fraction == 0 {
		b = bucket{full: now}
	}
	whole, fraction := r.span(1)
	b.full += whole
	b.fraction += fraction
	if b.fraction >= uint32(r.Deliveries) {
		b.fraction -= uint32(r.Deliveries)
		b.full++
	}
	return b
}

// holds returns how many deliveries b allows at once.
func (r Rate) holds(b bucket, now Instant) int {
	if b.full < now {
		return r.Burst
	}
	high, low := bits.Mul64(uint64(b.full-now), uint64(r.Deliveries))
	low, carry := bits.Add64(low, uint64(b.fraction)+uint64(r.Per)-1, 0)
	return r.Burst - int(quotient(high+carry, low, uint64(r.Per)))
}

// holding returns a bucket that allows n deliveries at once, or Burst if that is less.
func (r Rate) holding(n int, now Instant) bucket {
	if n >= r.Burst {
		return bucket{}
	}
	whole, fraction := r.span(r.Burst - n)
	return bucket{now + whole, fraction}
}

// spend takes a delivery out of the bucket.
func (q *Queue) spend() {
	if q.Def.Rate.Deliveries != 0 {
		q.throttle.bucket = q.Def.Rate.spent(q.throttle.bucket, q.now)
	}
}

// refund puts a delivery back into the bucket, unless that is full.
func (q *Queue) refund() {
	if q.Def.Rate.Deliveries != 0 {
		q.throttle.bucket = q.Def.Rate.refunded(q.throttle.bucket, q.now)
	}
}

// refunded returns b with a delivery put back.
func (r Rate) refunded(b bucket, now Instant) bucket {
	whole, fraction := r.span(1)
	if b.fraction < fraction {
		b.fraction += uint32(r.Deliveries)
		whole++
	}
	b.full = b.full - whole
	b.fraction = b.fraction - fraction
	if b.full < now {
		return bucket{}
	}
	return b
}

// rerate adapts the bucket after the rate has changed from had. It allows as many whole deliveries at once as before, up to the new
// Burst. If there was no rate, it is full.
func (q *Queue) rerate(had Rate) {
	now, t := q.Def.Rate, &q.throttle
	switch {
	case now == had:
	case now.Deliveries == 0 || had.Deliveries == 0:
		t.bucket = bucket{}
	default:
		t.bucket = now.holding(had.holds(t.bucket, q.now), q.now)
	}
}

// refills returns when the rate allows the next delivery, if that is all that a message waits for; 0 otherwise.
func (q *Queue) refills() Instant {
	if q.Def.Rate.Deliveries == 0 || q.throttle.paused || q.saturated() || !q.servable() || q.roster.next() == nil {
		return 0
	}
	return q.Def.Rate.opens(q.throttle.bucket)
}

// HeldUntil returns until when the rate allows no delivery; 0 if it allows one now.
func (q *Queue) HeldUntil(now Instant) Instant {
	if q.Def.Rate.Deliveries == 0 {
		return 0
	}
	if at := q.Def.Rate.opens(q.throttle.bucket); at > now {
		return at
	}
	return 0
}
