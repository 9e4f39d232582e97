package offsite

// Goal: links and notes survive a round trip, and no other input is taken for one. Method: every truncation and flipped bit, and fuzzing
// behind a valid checksum.

import (
	"crypto/sha256"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

func sampleLink() *link {
	return &link{
		Flags: waits | lossless, Number: 9, Run: 1 << 63, Chain: 77, Opened: 2, Floor: 3, Good: 8, Weight: 1000, Time: time.Unix(100, 1),
		From: logcopy.Cursor{Segment: 2, Offset: 64, Next: 10}, End: logcopy.Cursor{Segment: 3, Offset: 128, Next: 20},
		Base:   base{Number: 4, ID: 5, Parts: 6, Bytes: 7, First: 5, Mark: logcopy.Beginning, Time: time.Unix(50, 2)},
		Before: hash{1, 2, 3}, Label: []byte("label"), records: []byte("records"),
	}
}

func withHash(body []byte) []byte {
	sum := sha256.Sum256(body)
	return append(slices.Clip(body), sum[:]...)
}

func TestALinkIsReadAsWrittenOrNotAtAll(t *testing.T) {
	for _, want := range []*link{sampleLink(), {Flags: isClaim, Number: 3, Run: 4}} {
		data := want.encode()
		got, err := decodeLink("x", data)
		require.NoError(t, err)
		require.Equal(t, want, got)
		for i := range data {
			_, err = decodeLink("x", data[:i])
			require.ErrorIs(t, err, ErrCorrupt)
			flipped := slices.Clone(data)
			flipped[i] ^= 1
			_, err = decodeLink("x", flipped)
			require.ErrorIs(t, err, ErrCorrupt)
		}
	}
}

func TestALinkOfALaterReleaseIsForeign(t *testing.T) {
	l := sampleLink()
	data := l.encode()
	data[len(linkMagic)]++
	_, err := decodeLink("x", data)
	require.ErrorIs(t, err, engine.ErrForeignDir)
	l.Flags |= knownFlags + 1
	_, err = decodeLink("x", l.encode())
	require.ErrorIs(t, err, engine.ErrForeignDir)
}

func TestNewerLinksAreListedFirst(t *testing.T) {
	for _, n := range []uint64{1, 15, 16, 1 << 40} {
		require.Less(t, LinkName(n+1), LinkName(n))
		got, ok := parseLinkName(LinkName(n))
		require.True(t, ok)
		require.Equal(t, n, got)
	}
	for _, name := range []string{"log/", "log/app.txt", "log/0000000000000001", LinkName(0), LinkName(1) + "0", "log/FFFFFFFFFFFFFFFE"} {
		_, ok := parseLinkName(name)
		require.False(t, ok, name)
	}
}

func TestANoteKeepsItsLengthAndItsLastKnownRun(t *testing.T) {
	const most = 1<<64 - 1
	n := note{Chain: most, Number: most, Shared: most, Closed: most, Repairs: most, Waited: true, Past: true, Restored: hash{1}}
	for i := range uint64(3 * maxRuns) {
		n.addRun(most - i)
	}
	require.Len(t, n.Runs, maxRuns)
	require.Equal(t, uint64(most), n.Runs[0])
	data := n.encode()
	require.Len(t, data, noteBytes)
	require.Equal(t, n, decodeNote(data))
	data[3] ^= 1
	require.Zero(t, decodeNote(data))
}

func FuzzLink(f *testing.F) {
	for _, l := range []*link{sampleLink(), {Flags: isClaim, Number: 1}} {
		data := l.encode()
		f.Add(data[len(linkMagic)+1 : len(data)-sha256.Size])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		l, err := decodeLink("x", withHash(append([]byte(linkMagic+"\x01"), body...)))
		if err != nil {
			return
		}
		again, err := decodeLink("x", l.encode())
		require.NoError(t, err)
		require.Equal(t, l, again)
	})
}
