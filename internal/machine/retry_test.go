package machine

import (
	"math/big"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: jitter spreads a backoff evenly over its range, and depends only on the queue, the message and the failure. Method: counts over
// thousands of messages. This file also has the backoff of the reference machine.

func TestBackoffScatters(t *testing.T) {
	testenv.NotQuick(t)
	const n, buckets = 20_000, 20
	b := model.Backoff{Min: time.Minute, Jitter: 0.5}.WithDefaults()
	for name, h := range map[string]func(i int) uint64{
		"by message": func(i int) uint64 { return scatter(7, uint64(i), 1) },
		"by failure": func(i int) uint64 { return scatter(7, 1, uint32(i)) },
		"by queue":   func(i int) uint64 { return scatter(model.QueueID(i), 1, 1) },
	} {
		var count [buckets]int
		for i := range n {
			d := b.WithJitter(time.Minute, h(i))
			require.Equal(t, d, b.WithJitter(time.Minute, h(i)))
			require.GreaterOrEqual(t, d, 30*time.Second)
			require.LessOrEqual(t, d, 90*time.Second)
			count[min(int((d-30*time.Second)*buckets/time.Minute), buckets-1)]++
		}
		for i, k := range count {
			require.InDelta(t, n/buckets, k, 200, "%s: part %d of the range", name, i)
		}
	}
	// A format, like the commands: replicas of different versions must agree.
	require.Equal(t, uint64(0xfc788579e4293fb1), scatter(2, 1, 1))
}

// pause returns the backoff for the next failure of m. It comes from Pauses if there are any. Otherwise it is Min, multiplied by Factor for
// each failure after the first, up to Max. The machine chooses the jitter, which TestBackoffScatters checks.
func (q *plainQueue) pause(m *plainMessage) time.Duration {
	retry, n := q.def.Retry, m.failures+1
	if m.backoff != nil {
		retry = m.backoff.WithDefaults()
	}
	d := big.NewInt(int64(retry.Min))
	share := func(d *big.Int, f float64) *big.Int {
		d = new(big.Int).Mul(d, big.NewInt(int64(f*100+0.5)))
		return d.Div(d, big.NewInt(100))
	}
	for i := uint32(1); i < n && i < 10_000; i++ {
		if next := share(d, retry.Factor); next.Cmp(big.NewInt(int64(retry.Max))) < 0 {
			d = next
		} else {
			d = big.NewInt(int64(retry.Max))
		}
	}
	if len(retry.Pauses) > 0 {
		last := uint32(len(retry.Pauses))
		d = big.NewInt(int64(retry.Pauses[min(n, last)-1]))
	}
	if retry.Jitter == 0 {
		return time.Duration(d.Int64())
	}
	most := share(d, retry.Jitter)
	width := new(big.Int).Add(new(big.Int).Mul(most, big.NewInt(2)), big.NewInt(1))
	place := new(big.Int).Mod(new(big.Int).SetUint64(scatter(q.id, m.seq, n)), width)
	return min(time.Duration(d.Sub(d, most).Add(d, place).Int64()), model.MaxDelay)
}
