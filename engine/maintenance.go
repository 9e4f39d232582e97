package engine

import "context"

// Compactor is an optional extension of Member that serves Broker.Compact.
type Compactor interface {
	Member
	// Compact shrinks this node's directory to about the size of its contents, and blocks until that is done. The logs keep working. It
	// may be called concurrently.
	Compact(ctx context.Context) error
}
