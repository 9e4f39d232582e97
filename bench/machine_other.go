//go:build !linux

package bench

import (
	"os"
	"runtime"
	"time"
)

func datasync(f *os.File) error { return f.Sync() }

// cpuTime is not available on this system. Tables print it as 0.
func cpuTime() time.Duration { return 0 }

func fileSystem(string) string { return "unknown" }

func cpuModel() string { return runtime.GOARCH }
