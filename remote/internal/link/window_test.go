package link

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: a clock that is too coarse to time a round trip does not make the connection look infinitely fast.
func TestTheWindowUnderACoarseClock(t *testing.T) {
	w := window{lease: 10 * time.Second, bytes: firstWindowBytes, roundTrip: time.Millisecond}
	for offset := range uint64(20) {
		w.add(mark{offset: offset, inFlight: w.bytes, sent: time.Second})
		w.acknowledge(offset, 0, time.Second)
	}
	require.Equal(t, queueBytes, w.bytes)
}
