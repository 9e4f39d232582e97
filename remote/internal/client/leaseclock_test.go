package client

// Goal: a lease counts the time for which the machine was suspended, and no setting of the wall clock lengthens it. Method: made-up
// readings of the clocks.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLeaseClockCountsSuspensions(t *testing.T) {
	const s = time.Second
	for _, known := range []bool{false, true} {
		total := 100 * s
		var k leaseClock
		k.init(func() (time.Duration, bool) { return total, known })
		require.Equal(t, 1*s, k.at(reading{monotonic: 1 * s, wall: 1 * s}, false))
		total += 60 * s
		require.Equal(t, 62*s, k.at(reading{monotonic: 2 * s, wall: 62 * s}, false))
		require.Equal(t, 63*s, k.at(reading{monotonic: 3 * s, wall: -900 * s}, false), "the wall clock was set back")
		if known {
			require.Equal(t, 64*s, k.at(reading{monotonic: 4 * s, wall: 4 * s}, false), "the wall clock was set forward")
			total += 10 * s
			require.Equal(t, 75*s, k.at(reading{monotonic: 5 * s, wall: 5 * s}, true), "a correction has hidden the suspension")
		}
	}
}

func TestASessionExpiresWhileItsMachineSleeps(t *testing.T) {
	var total time.Duration
	s := &session{c: new(Client), lease: time.Hour}
	s.c.leaseClock.init(func() (time.Duration, bool) { return total, true })
	s.renew(s.c.leaseClock.checked())
	require.False(t, s.expired())
	total = s.trustPeriod()
	s.c.leaseClock.checked()
	require.True(t, s.expired())
}
