package engine

// Limited is an optional extension of Member that knows when its disks are low on space. Its methods may be called concurrently.
type Limited interface {
	Member
	// Scarce reports whether publishes currently fail with ErrDiskFull. Commands that free space should then be small.
	Scarce() bool
	// Degraded returns an error that matches ErrDiskFull while this node has no space to follow the logs, or too few members have
	// space to form a majority. Otherwise it returns nil.
	Degraded() error
}
