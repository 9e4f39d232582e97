package bourse

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// With DefaultBackoff a message survives an outage of half an hour whatever the jitter, and no backoff is longer than 5 minutes.
// The test uses the documented formula of Backoff. The tests of package machine check the code against that formula.
func TestDefaultBackoffOutlasts(t *testing.T) {
	q := Queue{Name: "q", Retry: DefaultBackoff}.settings()
	require.Nil(t, q.Validate())
	b := q.WithDefaults().Retry
	require.Empty(t, b.Pauses)
	require.Positive(t, b.Jitter)
	pause := func(n int, jitter float64) time.Duration {
		return time.Duration(math.Round(min(float64(b.Min)*math.Pow(b.Factor, float64(n-1)), float64(b.Max)) * (1 + jitter)))
	}
	var least time.Duration
	for n := range DefaultRetries {
		least += pause(n+1, -b.Jitter)
	}
	require.Greater(t, least, 30*time.Minute)
	require.Equal(t, 80*time.Millisecond, pause(1, -b.Jitter))
	require.Equal(t, 288*time.Second, pause(DefaultRetries, b.Jitter))
}
