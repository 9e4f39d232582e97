package brokerenv

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/outbound"
)

// Bodies limits the memory of message bodies that are on their way to consumers.
type Bodies struct {
	// Sending is the budget for large bodies that servers are sending to their clients.
	Sending outbound.Budget
	// Fetching is the budget for large bodies that proxies have requested from their hosts. It also limits the memory that the hosts need
	// for their replies.
	Fetching outbound.Budget

	readAheadLimit int64
	readAhead      atomic.Int64 // bytes that proxies have received and their consumers have not read yet
}

// Each limit is Options.MemoryLimit divided by one of these numbers. The limits come on top of MemoryLimit, so that deliveries never block
// publishers, and a backlog never blocks deliveries.
const (
	sendingShare   = 4
	fetchingShare  = 8
	readAheadShare = 8
)

// Init derives the limits from Options.MemoryLimit.
func (b *Bodies) Init(memoryLimit int64) {
	b.Sending.Init(memoryLimit / sendingShare)
	b.Fetching.Init(memoryLimit / fetchingShare)
	b.readAheadLimit = memoryLimit / readAheadShare
}

// ReadAheadRoom returns how many more bytes the proxies may hold for their consumers. The result may be negative.
func (b *Bodies) ReadAheadRoom() int64 { return b.readAheadLimit - b.readAhead.Load() }

// AddReadAhead records that a proxy holds more bytes for a consumer, or fewer if bytes is negative.
func (b *Bodies) AddReadAhead(bytes int64) { b.readAhead.Add(bytes) }
