// Package openfiles tells how many file descriptors this process has, and may have.
package openfiles

import "os"

// Count returns how many files this process has open, including sockets. Only Linux tells that.
func Count() (files int, known bool) {
	dir, err := os.Open("/proc/self/fd") //nolint:forbidigo // this is no file of a broker
	if err != nil {
		return 0, false
	}
	defer func() { _ = dir.Close() }() // it is only read
	names, err := dir.Readdirnames(0)
	return len(names) - 1, err == nil // without dir itself
}
