package model

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBackoffPause(t *testing.T) {
	const s = time.Second
	rows := []struct {
		backoff Backoff
		want    []time.Duration // after the 1st, 2nd, ... failure
	}{
		{Backoff{}, []time.Duration{0, 0, 0}},
		{Backoff{Min: s, Max: s}, []time.Duration{s, s, s}},
		{Backoff{Min: s}, []time.Duration{s, s, s}},
		{Backoff{Min: s, Max: 8 * s}, []time.Duration{s, 2 * s, 4 * s, 8 * s, 8 * s}},
		{Backoff{Min: s, Max: 7 * s}, []time.Duration{s, 2 * s, 4 * s, 7 * s, 7 * s}},
		{Backoff{Min: 3 * s, Max: 4 * s}, []time.Duration{3 * s, 4 * s, 4 * s}},
		{Backoff{Min: s, Max: 30 * s, Factor: 3}, []time.Duration{s, 3 * s, 9 * s, 27 * s, 30 * s, 30 * s}},
		{Backoff{Min: 4 * s, Max: 10 * s, Factor: 1.5}, []time.Duration{4 * s, 6 * s, 9 * s, 10 * s}},
		{Backoff{Min: s, Max: 10 * s, Factor: 1}, []time.Duration{s, s, s}},
		{Backoff{Min: s, Max: 10 * s, Factor: 10}, []time.Duration{s, 10 * s, 10 * s}},
		{Backoff{Pauses: []time.Duration{5 * s}}, []time.Duration{5 * s, 5 * s}},
		{Backoff{Pauses: []time.Duration{0, 3 * s, s}}, []time.Duration{0, 3 * s, s, s, s}},
	}
	for _, row := range rows {
		for i, want := range row.want {
			require.Equal(t, want, row.backoff.WithDefaults().Delay(uint32(i+1)), "%+v, failure %d", row.backoff, i+1)
		}
	}
	// The longest of all, and more failures than it can grow.
	for _, b := range []Backoff{
		{Min: 1, Max: MaxDelay, Factor: 2}, {Min: s, Max: MaxDelay, Factor: 10}, {Min: s, Max: MaxDelay, Factor: 1.01},
	} {
		for n := uint32(1); n < 3000; n++ {
			require.Positive(t, b.Delay(n))
			require.LessOrEqual(t, b.Delay(n), b.Max)
			require.LessOrEqual(t, b.Delay(n), b.Delay(n+1))
		}
		require.Equal(t, time.Duration(MaxDelay), b.Delay(math.MaxUint32))
	}
	require.EqualValues(t, 9, Backoff{Min: 9, Max: 100, Factor: 1.1}.Delay(math.MaxUint32), "too short to grow by a tenth")
	require.Equal(t, time.Duration(MaxDelay), Backoff{Pauses: []time.Duration{1, MaxDelay}}.Delay(math.MaxUint32))
}

func TestBackoffVaries(t *testing.T) {
	b := Backoff{Min: time.Second, Jitter: 0.25}.WithDefaults()
	require.EqualValues(t, 750*time.Millisecond, b.WithJitter(time.Second, 0))
	require.EqualValues(t, time.Second, b.WithJitter(time.Second, uint64(250*time.Millisecond)))
	require.EqualValues(t, 1250*time.Millisecond, b.WithJitter(time.Second, uint64(500*time.Millisecond)), "both ends are reached")
	require.EqualValues(t, 750*time.Millisecond, b.WithJitter(time.Second, uint64(500*time.Millisecond+1)), "and not passed")
	require.Zero(t, b.WithJitter(0, math.MaxUint64))
	require.EqualValues(t, 3, b.WithJitter(3, math.MaxUint64), "a quarter of it is less than a nanosecond")
	all := Backoff{Jitter: 1}
	require.Zero(t, all.WithJitter(time.Hour, 0))
	require.EqualValues(t, 2*time.Hour, all.WithJitter(time.Hour, uint64(2*time.Hour)))
	require.Equal(t, time.Duration(MaxDelay), all.WithJitter(MaxDelay, uint64(2*MaxDelay)), "never longer than a delay may be")
}
