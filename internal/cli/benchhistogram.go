package cli

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// histogram counts durations in buckets that are less than 1 % wide. Its methods may be called concurrently.
type histogram struct {
	counts  [57 << bucketBits]atomic.Int64
	longest atomic.Int64
}

const bucketBits = 7 // each power of two has 1<<bucketBits buckets

// percentiles are in milliseconds.
type percentiles struct {
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p99.9"`
	Max  float64 `json:"max"`
}

func (h *histogram) add(d time.Duration) {
	n := int64(max(d, 0))
	for was := h.longest.Load(); n > was && !h.longest.CompareAndSwap(was, n); {
		was = h.longest.Load()
	}
	shift := max(0, bits.Len64(uint64(n))-bucketBits-1)
	h.counts[shift<<bucketBits+int(n>>shift)].Add(1)
}

// percentiles returns the upper ends of the buckets that hold the percentiles, so no value is below the true one.
func (h *histogram) percentiles() percentiles {
	var total int64
	for i := range h.counts {
		total += h.counts[i].Load()
	}
	at := func(perMille int64) float64 {
		left := (total*perMille + 999) / 1000
		for i := range h.counts {
			left -= h.counts[i].Load()
			if left <= 0 {
				shift := max(0, i>>bucketBits-1)
				return float64(min(int64(i-shift<<bucketBits+1)<<shift-1, h.longest.Load())) / 1e6
			}
		}
		return 0
	}
	return percentiles{P50: at(500), P90: at(900), P99: at(990), P999: at(999), Max: at(1000)}
}
