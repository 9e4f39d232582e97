package clock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestLeadOfTheMajority(t *testing.T) {
	const h, s = time.Hour, time.Second
	for name, c := range map[string]struct {
		others []time.Duration // ahead of this clock
		needed int
		lead   time.Duration
		agreed bool
	}{
		"alone":                  {nil, 1, 0, true},
		"nobody heard":           {nil, 2, 0, false},
		"another is wrong":       {[]time.Duration{8 * h, s}, 2, 0, true},
		"this one is ahead":      {[]time.Duration{-8 * h, -8*h - s}, 2, -8*h - s, true},
		"this one is behind":     {[]time.Duration{8 * h, 8*h + s}, 2, 8 * h, true},
		"two of three disagree":  {[]time.Duration{-8 * h}, 2, -8 * h, false},
		"all three disagree":     {[]time.Duration{h, 2 * h}, 2, h, false},
		"two of five agree":      {[]time.Duration{0, -h}, 3, -h, false},
		"three of five agree":    {[]time.Duration{0, -h, -h, -h}, 3, -h, true},
		"too few are known":      {[]time.Duration{0}, 3, 0, false},
		"all are a little apart": {[]time.Duration{s, 2 * s}, 2, s, true},
	} {
		source := NewManual(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
		m := NewMajority(New(source, nil), func() {})
		var readings []Reading
		for _, ahead := range c.others {
			r, inTime := m.Ask()(m.Wall() + model.Instant(ahead))
			require.True(t, inTime)
			readings = append(readings, r)
		}
		m.Set(readings, c.needed)
		source.Advance(24 * h) // the other clocks advance too
		lead, agreed := m.Lead()
		require.Equal(t, []any{c.lead, c.agreed}, []any{time.Duration(lead), agreed}, name)
	}
}

// The answer may have waited in a socket while this process was paused.
func TestALateAnswerIsNoReading(t *testing.T) {
	source := NewManual(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	m := NewMajority(New(source, nil), func() {})
	convert, wall := m.Ask(), m.Wall()
	source.Advance(time.Minute)
	_, inTime := convert(wall)
	require.False(t, inTime)
}
