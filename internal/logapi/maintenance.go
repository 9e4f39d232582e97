package logapi

import "context"

// Pinner is an optional extension of Follower that serves Broker.Backup.
type Pinner interface {
	Follower
	// Pin calls f while no method of the Machine is running. All commands that have references at that moment stay readable until
	// Pinned.Release. Pin does not copy them.
	Pin(f func()) (Pinned, error)
}

// Pinned is the set of commands that had references when Pin was called. It is not safe for concurrent use.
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
