package testkit

import "syscall"

// MemoryDir returns a directory in memory that has room for the nodes of all tests, or "" if there is none.
func MemoryDir() string {
	const dir, needed, writable = "/dev/shm", 2 << 30, 2
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) == nil && fs.Bavail*uint64(fs.Bsize) >= needed && syscall.Access(dir, writable) == nil {
		return dir
	}
	return ""
}
