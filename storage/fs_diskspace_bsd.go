//go:build darwin || freebsd

package storage

import "syscall"

// blockBytes returns the size of the blocks that statfs counts.
func blockBytes(s *syscall.Statfs_t) int64 { return int64(s.Bsize) }
