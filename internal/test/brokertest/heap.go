package brokertest

import (
	"math/rand/v2"
	"runtime"
)

// HeapGrowth returns a function that tells by how many bytes the reachable memory of the process has grown since this call.
func HeapGrowth() func() int64 {
	live := func() int64 {
		runtime.GC()
		runtime.GC() // a sync.Pool keeps its contents for one collection
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := live()
	return func() int64 { return live() - before }
}

// Noise returns n bytes that depend on seed and do not compress.
func Noise(seed byte, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // it cannot fail
	return b
}
