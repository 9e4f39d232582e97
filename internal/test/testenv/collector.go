package testenv

import (
	"flag"
	"runtime/debug"
)

// CollectRarely is for a TestMain. Small tests have so small a heap that the garbage collector runs all the time, and takes a fifth of
// their CPU time. Benchmarks and the larger sizes, which measure memory, keep the default.
func CollectRarely() {
	flag.Parse()
	hasBenchmarks := flag.Lookup("test.bench").Value.String() != ""
	if isQuick() && !hasBenchmarks {
		debug.SetGCPercent(800)
	}
}
