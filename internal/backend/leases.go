package backend

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// Leaser is what a server needs to keep the consumers of its clients beyond its own end.
type Leaser interface {
	// AttachLeased is Source.Attach for a consumer with a lease. If the backend cannot keep it, as in a cluster without the feature, it
	// attaches an ordinary consumer. ConsumerInfo.Leased tells which, and the consumer is then a Leased.
	AttachLeased(ctx context.Context, queue string, opts AttachOptions, lease model.ClientLease, to Listener) (Consumer, error)

	// Claim takes over a consumer with a lease, and returns when that is durable. The states are those of Claim.Tags. The error matches
	// ErrNotFound if the consumer has ended. After any other error the claim may be repeated with a higher Generation.
	Claim(ctx context.Context, c Claim, to Listener) (Leased, []model.TagState, error)

	// NewGetter returns the Getter of one session.
	NewGetter(lease model.ClientLease) Getter
}

// Getter is Source.Get with consumers of its own, which have a lease if the backend can keep them.
type Getter interface {
	Get(ctx context.Context, queue string) (Consumer, Delivery, error)
	// Consumers returns those of its consumers that have a lease. The caller must close or leave them in the end.
	Consumers() []Leased
}

// Leased is a Consumer with a lease.
type Leased interface {
	Consumer
	// Sync returns nil when all settlements that the consumer has accepted are durable, except those reported as NotSettled.
	Sync(ctx context.Context) error
	// Attached reports whether the lease is certain not to be counting down. Only then may a server renew the lease of its client.
	Attached() bool
	// Leave is Close, but the queue keeps the deliveries for a lease. With lost, each counts a failure if no claim comes by then.
	Leave(lost bool)
}

// Claim is the argument of Leaser.Claim. See machine.Claim for what it does.
type Claim struct {
	Queue   string
	QueueID model.QueueID
	Options AttachOptions // as at the attach, with the present Prefetch; the zero value for the consumer of a Getter
	Room    int32         // the prefetch that the queue starts with

	Lease      model.ClientLease
	Generation uint64
	LastTag    uint64 // not below any tag that the client has seen, including public tags and those of the overlay
	Tags       []uint64
}

// Check returns an *InvalidError if c could not be decoded from a log.
func (c *Claim) Check() error {
	n := len(c.Tags)
	ordered := slices.IsSorted(c.Tags) && len(slices.Compact(slices.Clone(c.Tags))) == n
	switch {
	case n > model.MaxClaimedTags || c.LastTag > model.MaxClaimedTag || !ordered || n > 0 && (c.Tags[0] == 0 || c.Tags[n-1] > c.LastTag):
		return engine.Invalid("Claim.Tags", "are too many, out of order or out of range")
	case c.Room < 0 || c.Room > model.MaxPrefetch || c.Lease.Length <= 0 || c.Lease.Length > model.MaxClientLease:
		return engine.Invalid("Claim", "has a prefetch or a lease that is out of range")
	}
	return nil
}
