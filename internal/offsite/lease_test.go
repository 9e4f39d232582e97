package offsite

// Goal: an entry of a lease keeps its format, and no clock that stands still extends a lease. Package deploys tests the protocol.

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnEntryIsReadAsWrittenOrNotAtAll(t *testing.T) {
	data := withHash([]byte("boursels\x01\x07\x01\x02\x03\x04\x01"))
	want := entry{Number: 7, Nonce: 1, Holder: 2, Next: 3, Chain: 4, Released: true}
	require.Equal(t, "lease/fffffffffffffff8", entryName(want.Number))
	require.Equal(t, data, want.encode())
	got, err := decodeEntry(want.Number, data)
	require.NoError(t, err)
	require.Equal(t, want, got)

	_, err = decodeEntry(want.Number+1, data)
	require.ErrorIs(t, err, ErrCorrupt)
	for i := range data {
		_, err = decodeEntry(want.Number, data[:i])
		require.ErrorIs(t, err, ErrCorrupt)
		data[i] ^= 1
		_, err = decodeEntry(want.Number, data)
		require.ErrorIs(t, err, ErrCorrupt)
		data[i] ^= 1
	}
}

func TestALeaseLapsesByEitherClock(t *testing.T) {
	o := newUploader(Options{Bucket: Tuned{LeaseTick: time.Hour}, Wait: true}, directory{}, nil, slog.Default()).ownership
	now := time.Now()
	before := now.Add(-validTicks * time.Hour)
	o.noteRenewal(now)
	require.True(t, o.MayStart())
	for name, r := range map[string]renewal{
		"the machine was suspended":   {monotonic: now, wall: before.Round(0)},
		"the wall clock was set back": {monotonic: before, wall: now.Round(0)},
	} {
		o.renewed.Store(&r)
		require.False(t, o.MayStart(), name)
	}
}
