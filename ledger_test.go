package bourse

import (
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/payload"
)

// Goal: a block of deliveries wastes little memory. Method: append shows how the allocator rounds a size up.

func TestDeliveryBlockFillsItsSizeClass(t *testing.T) {
	block := append([]Delivery(nil), make([]Delivery, blockDeliveries)...)
	require.Equal(t, blockDeliveries, cap(block), "a Delivery has %d bytes", unsafe.Sizeof(Delivery{}))
}

// The deliveries of one block do not overlap, and a delivery with a large body gets its own allocation.
func TestDeliveryBlocks(t *testing.T) {
	var in arena
	deliveries := make(map[*Delivery]bool)
	for i := range 100 {
		d := in.delivery(payload.MostInSlab)
		require.Zero(t, d.Tag)
		require.Nil(t, d.b)
		d.Tag = uint64(i)
		d.b = new(Broker)
		deliveries[d] = true
	}
	require.Len(t, deliveries, 100)
	var large *Delivery // makes the delivery escape to the heap
	alone := testing.AllocsPerRun(100, func() { large = in.delivery(payload.MostInSlab + 1) })
	require.Zero(t, large.Tag)
	require.InDelta(t, 1, alone, 0.1)
}
