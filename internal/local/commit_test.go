package local

// Goal: yielding to publishers costs the commit goroutine only a small share of its time.
// Method: yields that advance a manual clock.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/clock"
)

// The commit goroutine gives publishers every turn while these are short, and spends little time on long ones.
func TestPublishersTurn(t *testing.T) {
	for takes, want := range map[time.Duration]float64{time.Millisecond: 0.5, 10 * time.Millisecond: 0.05} {
		manual := clock.NewManual(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
		turn := publishersTurn{clock: clock.New(manual, nil)}
		var away time.Duration
		for manual.Elapsed() < 20*time.Second {
			turn.give(func() { manual.Advance(takes); away += takes })
			manual.Advance(time.Millisecond)
		}
		require.InDelta(t, want, away.Seconds()/20, 0.005)
	}
}
