package brokertest

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// CountReads returns b with a counter of the pages that it asks for in the queues, and of the messages that those read. Close b, and not
// the result.
func CountReads(b *bourse.Broker, queues ...string) (*bourse.Broker, *atomic.Int64) {
	parts := backend.PartsOf(b)
	counter := &readCounter{Backend: parts.Backend, queues: queues}
	counted, _ := backend.NewBroker(counter, parts.Clock, parts.Log).(*bourse.Broker)
	return counted, &counter.reads
}

type readCounter struct {
	backend.Backend
	queues []string
	reads  atomic.Int64
}

func (c *readCounter) add(queue string, messages int) {
	if slices.Contains(c.queues, queue) {
		c.reads.Add(int64(1 + messages))
	}
}

func (c *readCounter) Browse(
	ctx context.Context, r backend.BrowseRequest, page []backend.Browsed,
) ([]backend.Browsed, backend.Cursor, error) {
	all, next, err := c.Backend.Browse(ctx, r, page)
	c.add(r.Queue, len(all)-len(page))
	return all, next, err
}

func (c *readCounter) SearchJobs(ctx context.Context, s backend.JobSearch) (backend.FoundJobs, error) {
	found, err := c.Backend.SearchJobs(ctx, s)
	c.add(s.Queue, found.Scanned)
	return found, err
}
