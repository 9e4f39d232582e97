//go:build unix

package openfiles

import (
	"math"
	"syscall"
)

// Limit returns how many files this process may have open. The Go runtime has raised the soft limit to the hard one.
func Limit() (files int, known bool) {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0, false
	}
	return int(min(limit.Cur, math.MaxInt32)), true
}
