package app

import (
	"os"
	"runtime"
)

// Resources is what a process holds. In a bubble that includes the harness.
type Resources struct {
	HeapBytes, Goroutines, Files int
}

// countResources collects the garbage first.
func countResources() (Resources, error) {
	runtime.GC()
	runtime.GC() // pools are emptied by the second collection
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	files, err := os.ReadDir("/proc/self/fd")
	return Resources{HeapBytes: int(memory.HeapAlloc), Goroutines: runtime.NumGoroutine(), Files: len(files)}, err
}
