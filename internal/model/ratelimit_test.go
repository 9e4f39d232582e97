package model

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The arithmetic at the limits, where products have more than 64 bits.
func TestRateArithmetic(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for range 5000 {
		r, now := anyRate(rng), Instant(rng.Int64N(1<<61))
		for _, n := range []int{0, 1, r.Burst / 2, r.Burst - 1, r.Burst} {
			b := r.BucketWith(n, now)
			require.Equal(t, n, r.Tokens(b, now), "%+v", r)
			if n > 0 && n < r.Burst {
				require.Less(t, r.Tokens(b, now-1), n, "%+v: a nanosecond before", r)
			}
			opens := r.OpensAt(b)
			require.Equal(t, n > 0, opens <= now, "%+v with %d", r, n)
			if n == 0 {
				require.Zero(t, r.Tokens(b, opens-1))
				require.Positive(t, r.Tokens(b, opens))
			} else {
				require.Equal(t, n-1, r.Tokens(r.Take(b, now), now), "%+v", r)
				require.Equal(t, r.Burst-1, r.Tokens(r.Take(b, b.Full+2), b.Full+2), "%+v, full for a nanosecond", r)
			}
		}
	}
}

// anyRate is of any size that is allowed.
func anyRate(rng *rand.Rand) Rate {
	size := func(most int64) int64 { // every order of magnitude is as likely
		n := int64(1)
		for n < most && rng.IntN(4) > 0 {
			n = n*10 + rng.Int64N(10)
		}
		return min(n, most)
	}
	for {
		r := Rate{Deliveries: int(size(MaxRate)), Per: time.Duration(size(int64(MaxDelay))), Burst: int(size(MaxRate))}
		if rng.IntN(2) == 0 {
			r.Burst = 1 + rng.IntN(20)
		}
		if r.Validate() == nil {
			return r
		}
	}
}
