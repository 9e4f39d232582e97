package backend

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// OutboxTarget is what the relay of an outbox needs of a broker, apart from publishes.
type OutboxTarget interface {
	// KeepOrigin stores Identity.Origin in the data, so that each restore and import inherits it. It is idempotent.
	KeepOrigin(ctx context.Context) error

	// Uploads returns how much of the log would outlast the loss of the disk.
	Uploads(ctx context.Context) (Uploads, error)
}

// Uploads has positions in the log of a single process, like Run.Position. Without Identity.UploadsLater the two are equal.
type Uploads struct {
	Run      uint64 // Identity.Run.ID
	Written  uint64 // at least that of each publish that was confirmed before the call
	Uploaded uint64 // a restore has all up to here; it reaches Written without further commands
}

type rowStampsKey struct{}

// WithRowStamps returns a context for one call of PublishAtomic, RelayAtomic or Submit. stamps has a model.RowStamp for each message. A
// queue stores each stamp once, whichever process sends it.
func WithRowStamps(ctx context.Context, stamps []model.Stamp) context.Context {
	return context.WithValue(ctx, rowStampsKey{}, stamps)
}

// RowStampsIn returns what WithRowStamps has put into ctx.
func RowStampsIn(ctx context.Context) []model.Stamp {
	stamps, _ := ctx.Value(rowStampsKey{}).([]model.Stamp)
	return stamps
}

// Outboxes are the outboxes of a broker. Package outbox adds them, and package admin reads their metrics; neither imports the other.
type Outboxes struct {
	mu  sync.Mutex // guards all; leaf lock
	all []Outbox
}

// Outbox is one outbox.Box.
type Outbox struct {
	// Gone reports whether the program no longer has the Box. It does not block.
	Gone func() bool
	// Read queries the database, and returns by the end of ctx. ok is false if the Box is gone or its database is closed.
	Read func(ctx context.Context) (s OutboxStats, ok bool)
}

// OutboxStats is outbox.Stats with the name of the table. Unless the database is Up, the numbers are 0.
type OutboxStats struct {
	Table      string
	Up, Active bool
	Rows, Held int
	Oldest     time.Duration
}

// Add adds an outbox, and forgets those that are gone.
func (o *Outboxes) Add(box Outbox) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.all = append(slices.DeleteFunc(o.all, func(other Outbox) bool { return other.Gone() }), box)
}

// All returns a copy of the list.
func (o *Outboxes) All() []Outbox {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.all)
}
