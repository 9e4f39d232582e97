//go:build unix

package cli

import (
	"math"
	"syscall"
)

// openFileLimit returns how many files this process may have open. The Go runtime has raised the soft limit to the hard one.
func openFileLimit() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}
