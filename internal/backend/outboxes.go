package backend

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"
)

// Outboxes are the outboxes of a broker. Package outbox adds them, and package admin reads their metrics; neither imports the other.
type Outboxes struct {
	mu       sync.Mutex // guards the fields below; leaf lock
	all      []Outbox
	brokerID string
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

// BrokerID returns a random name, which stands in for Identity.ID if the broker has no data to identify.
func (o *Outboxes) BrokerID() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.brokerID == "" {
		o.brokerID = rand.Text()
	}
	return o.brokerID
}
