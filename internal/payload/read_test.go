package payload

// Goal: bodies cut from a slab do not share memory.
// Method: direct calls on a slab.

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

// Slices that are cut from one slab must not overlap, even after an append.
func TestRoom(t *testing.T) {
	var in Slab
	var rooms [][]byte
	for i := range 1000 {
		n := i * 37 % (MostInSlab + 100)
		b := in.alloc(n)
		require.Empty(t, b)
		require.GreaterOrEqual(t, cap(b), n)
		rooms = append(rooms, append(b, bytes.Repeat([]byte{byte(i)}, n)...))
	}
	for i, b := range rooms {
		_ = append(b, 0xFF)
		n := i * 37 % (MostInSlab + 100)
		require.True(t, bytes.Equal(bytes.Repeat([]byte{byte(i)}, n), b), "room %d", i)
	}
}
