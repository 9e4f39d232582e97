package engine

// Limited is a Member that knows when its disks are short of space. A Member need not implement it. Its methods may be called concurrently.
type Limited interface {
	Member
	// Scarce reports whether publishes get ErrDiskFull now. Commands that free space should then be small.
	Scarce() bool
	// Degraded returns an error that matches ErrDiskFull while this node has no space to follow the logs, and else nil.
	Degraded() error
}
