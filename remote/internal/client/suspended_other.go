//go:build !linux

package client

import "time"

// Suspended would return for how long this machine has been suspended. Without a dependency only Linux tells, see leaseClock.
func Suspended() (total time.Duration, known bool) { return 0, false }
