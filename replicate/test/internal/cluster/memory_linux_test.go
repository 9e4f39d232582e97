package cluster

import "syscall"

func init() {
	const dir, needed, writable = "/dev/shm", 2 << 30, 2
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) == nil && fs.Bavail*uint64(fs.Bsize) >= needed && syscall.Access(dir, writable) == nil {
		inMemory = dir
	}
}
