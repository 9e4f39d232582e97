package model

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRangeOfMaxCrashes(t *testing.T) {
	for n, valid := range map[int]bool{-2: false, NoLimit: true, 0: true, 2: false, 3: true, 255: true, 256: false} {
		require.Equal(t, valid, (&Settings{MaxCrashes: n}).validateMaxCrashes() == nil, n)
	}
}

func TestABackoffOfZeroPausesDelaysNothing(t *testing.T) {
	require.False(t, (&Backoff{Pauses: []time.Duration{0, 0}}).Delays())
	require.True(t, (&Backoff{Pauses: []time.Duration{0, time.Second}}).Delays())
}
