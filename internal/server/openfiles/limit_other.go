//go:build !unix

package openfiles

// Limit returns how many files this process may have open.
func Limit() (files int, known bool) { return 0, false }
