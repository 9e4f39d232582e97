//go:build !linux

package testkit

// MemoryDir returns "", since only Linux is known to have a directory in memory.
func MemoryDir() string { return "" }
