package engine

import "context"

// Pinner is an optional extension of Follower that serves Broker.Backup.
type Pinner interface {
	Follower
	// Pin calls f between two calls of the machine, and keeps the commands readable that have references then. It copies none of them.
	Pin(f func()) (Pinned, error)
}

// Pinned is the commands that a replica referred to at one moment. Its methods are for one goroutine.
type Pinned interface {
	// Index returns the Entry.Index of the last command that was applied at that moment.
	Index() uint64
	// Read appends the command at ref to dst. It is fastest for ascending refs.
	Read(ref Ref, dst []byte) ([]byte, error)
	// Release lets the log discard the commands. It must be called once.
	Release()
}

// Compactor is an optional extension of Member that serves Broker.Compact.
type Compactor interface {
	Member
	// Compact shrinks this node's directory to about the size of its contents, and blocks until that is done. The logs keep working. It
	// may be called concurrently.
	Compact(ctx context.Context) error
}
