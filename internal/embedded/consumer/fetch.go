package consumer

import (
	"context"
	"errors"
	"maps"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
)

var _ backend.Fetcher = (*Consumer)(nil)

// fetch is a proxy's request to a host for the message of one delivery.
type fetch struct {
	done        chan struct{} // closed when the fields below are set
	stored      []byte
	err         error
	unreachable bool // the message is intact, but no host has answered
}

// AwaitMessage implements backend.Fetcher. The fetch goes on after ctx has ended. Otherwise a program that polls with a timeout shorter
// than the transfer would never get the message.
func (c *Consumer) AwaitMessage(ctx context.Context, d *backend.Delivery) error {
	if !c.state.IsProxy() {
		return nil
	}
	f := c.beginFetch(d)
	if f == nil {
		return nil
	}
	ctx = c.env.Guard.Shield(ctx)
	select {
	case <-f.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// beginFetch returns the fetch of a message, and starts it if there is none. It returns nil if Read needs none.
func (c *Consumer) beginFetch(d *backend.Delivery) *fetch {
	c.mu.Lock()
	defer c.mu.Unlock()
	ahead := &c.readAhead
	if c.ended != nil || ahead.byTag[d.Tag] != nil {
		return nil
	}
	if f := ahead.fetches[d.Tag]; f != nil {
		return f
	}
	maps.DeleteFunc(ahead.fetches, func(tag uint64, f *fetch) bool { // their deliveries have ended without a Read
		select {
		case <-f.done:
			_, buffered := c.findLocked(tag)
			return !buffered
		default:
			return false
		}
	})
	if ahead.fetches == nil {
		ahead.fetches = map[uint64]*fetch{}
	}
	f := &fetch{done: make(chan struct{})}
	ahead.fetches[d.Tag] = f
	go c.runFetch(f, *d) // ends with the timeout of Fetch, or with the session; nothing waits for it beyond Read
	return f
}

// messageAtProxy returns the message of a delivery as the log stores it.
func (c *Consumer) messageAtProxy(d *backend.Delivery) ([]byte, error) {
	c.mu.Lock()
	stored, f := c.readAhead.take(&c.env.Bodies, d.Tag), c.readAhead.fetches[d.Tag]
	delete(c.readAhead.fetches, d.Tag)
	c.mu.Unlock()
	if stored != nil {
		return stored, nil
	}
	if f == nil {
		f = &fetch{done: make(chan struct{})}
		c.runFetch(f, *d)
	}
	<-f.done
	if f.unreachable {
		c.returnUnread(d)
	}
	return f.stored, f.err
}

// runFetch asks a host for the message of a delivery, and also for the next messages in the buffer.
func (c *Consumer) runFetch(f *fetch, d backend.Delivery) {
	defer close(f.done)
	c.mu.Lock()
	ahead, bodies := &c.readAhead, &c.env.Bodies
	places, tags, bytes := []Place{{d.Ref, d.Part}}, []uint64{d.Tag}, int64(d.Size)
	limit := min(fetchBytes, bytes+ahead.room(bodies))
	for i := c.first; i < len(c.buffer) && bytes+int64(c.buffer[i].Size) <= limit; i++ {
		next := &c.buffer[i]
		bytes += int64(next.Size)
		if ahead.byTag[next.Tag] == nil && next.Tag != d.Tag {
			places = append(places, Place{next.Ref, next.Part})
			tags = append(tags, next.Tag)
		}
	}
	c.mu.Unlock()

	life := c.session()
	all, err := c.set.replica.Fetch(life, places, bytes)
	if err != nil {
		f.err = err
		f.unreachable = errors.Is(err, engine.ErrNoQuorum) || life.Err() != nil
		return
	}
	f.stored = all[0]
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := 1; i < min(len(all), len(tags)) && c.ended == nil; i++ {
		ahead.put(bodies, tags[i], all[i])
	}
}
