package storage

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: a salvage finds the next valid record in time proportional to the segment's length. Method: ranges of random bytes are checksummed
// in both ways, and a segment is filled with headers that would each need a checksum up to its end.

func TestSums(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	b := make([]byte, 5000)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	s := newPrefixSums(b)
	for range 2000 {
		from := rng.IntN(len(b) + 1)
		to := from + rng.IntN(len(b)+1-from)
		crc := rng.Uint32()
		require.Equal(t, crc32.Update(crc, castagnoli, b[from:to]), s.of(crc, from, to), "%d to %d", from, to)
	}
}

func TestNextRecordAmongHeaders(t *testing.T) {
	const segment = 3
	b := make([]byte, 4<<20)
	for i := 0; i+recordBytes <= len(b)-200; i += recordBytes {
		le := binary.LittleEndian
		le.PutUint32(b[i+4:], uint32(len(b)-i-recordBytes-200)) // it ends far behind
		le.PutUint64(b[i+8:], 1<<40)
		le.PutUint32(b[i+16:], segment)
		b[i+20] = byte(kindData)
	}
	place := len(b) - 200
	copy(b[place+recordBytes:], "whole")
	putRecord(b[place:], len("whole"), 77, segment, kindData, 0, 1)
	checksumRecord(b[place:], uint32(place), 70)
	budget := 16*len(b) + 1<<20
	_, _ = findRecord(b, segment, 0, 8, 1, &budget)
	require.Negative(t, budget, "it can be summed one by one, which shows nothing")
	i, r := nextRecord(b, segment, 0, 8, 1)
	require.Equal(t, place, i)
	require.Equal(t, "whole", string(r.payload))
}
