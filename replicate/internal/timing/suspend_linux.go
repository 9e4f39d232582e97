package timing

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspended returns for how long the computer was suspended since it was started.
func suspended() time.Duration {
	var all, awake unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &all) != nil || unix.ClockGettime(unix.CLOCK_MONOTONIC, &awake) != nil {
		return 0
	}
	return max(0, time.Duration(all.Nano()-awake.Nano()))
}
