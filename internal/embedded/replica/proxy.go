package replica

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/outbound"
)

// A guest is a replica whose state is on other nodes, see engine.Placer. Its consumers are those of its node's session, and it proposes the
// same commands as a host. It gets their effects from a feed at a host, and asks that host for all else. So a replica can move to or from
// a node, or lose its host, while calls and consumers go on.

var _ engine.Sharer = (*Replica)(nil)

// isGuest interprets Replica.moves.
func isGuest(moves uint64) bool { return moves%2 == 1 }

// IsGuest reports whether the state of r is on other nodes. r may be nil.
func (r *Replica) IsGuest() bool { return r != nil && isGuest(r.moves.Load()) }

// Moves returns a number that changes whenever r becomes a guest or a host.
func (r *Replica) Moves() uint64 { return r.moves.Load() }

// Session implements engine.Sharer.
func (r *Replica) Session() uint32 { return r.env.Mode.NodeSession() }

// Visit implements engine.Sharer.
func (r *Replica) Visit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.IsGuest() {
		r.moves.Add(1)
		for _, w := range r.takeWatchesLocked() {
			r.watchAtHostLocked(w)
		}
	}
	r.replaceLocked(r.Initial())
	r.shared = false
	r.feeds = nil
	r.weighNothingLocked()
	r.checkConditionsLocked()
	r.admitAllLocked()
}

// Host implements engine.Sharer.
func (r *Replica) Host() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.IsGuest() {
		return
	}
	r.moves.Add(1)
	r.heard = nil
	for _, c := range r.consumers { // from now on they read the log
		c.mu.Lock()
		c.visitor.messages.clear(&r.env.Bodies)
		c.mu.Unlock()
	}
	r.copyClockLocked()
	r.announceLocked()
	r.resyncLocked()
}

// visitor is what a consumer at a guest knows instead of the machine.
type visitor struct {
	view  consumerView    // guarded by Replica.mu, as are upTo and alive
	upTo  uint64          // the last tag at the last change of hosts,
	alive map[uint64]bool // and those up to it that were unacked then

	messages readAhead // guarded by Consumer.mu
}

// Receive implements engine.Sharer.
func (r *Replica) Receive(encoded []byte) error {
	n, err := decodeNews(encoded)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ahead.Store(int64(n.clock.Ahead))
	r.Offset.Store(int64(n.clock.Offset))
	for _, v := range n.views {
		if c := r.consumers[v.consumer]; c != nil {
			c.visitor.view = v
		}
	}
	if n.first {
		r.beginVisitLocked(&n)
	}
	// A message keeps all of encoded in memory, so a consumer that does not read would also keep the messages of the others.
	shared := len(encoded) > leastAheadBytes &&
		slices.ContainsFunc(n.effects, func(e machine.Effect) bool { return e.Consumer != n.effects[0].Consumer })
	for i := range n.effects {
		e := &n.effects[i]
		switch c := r.consumers[e.Consumer]; {
		case c == nil:
		case e.Kind != machine.EffectDeliver:
			r.dispatchLocked(c, e)
		case e.Tag > c.lastTag:
			if shared {
				n.messages[i] = slices.Clone(n.messages[i])
			}
			c.keepMessage(e.Tag, n.messages[i])
			r.deliverLocked(c, e, n.clock.Ahead, n.now)
		}
	}
	r.wakeTouchedLocked()
	r.notifyIdleLocked()
	return nil
}

// beginVisitLocked is resyncLocked for the first news from a host.
func (r *Replica) beginVisitLocked(n *news) {
	for _, c := range r.consumers {
		if _, exists := slices.BinarySearch(n.queues, c.queue.ID); !exists {
			r.missQueueLocked(c)
		}
	}
	for i := range n.holdings {
		if h := &n.holdings[i]; r.consumers[h.consumer] != nil {
			r.resyncConsumerLocked(r.consumers[h.consumer], h, n.clock.Ahead, n.now)
		}
	}
}

// endedAtHostLocked reports whether a guest knows that a delivery is no longer unacked.
func (c *Consumer) endedAtHostLocked(t backend.Ticket) bool {
	v := &c.visitor
	return v.view.unacked == 0 || t.Tag <= v.upTo && !v.alive[t.Tag] || c.Withdrawn(t) != backend.NotWithdrawn
}

// keepMessage holds a message until Read. Those of deliveries that have left the buffer unread are dropped now and then.
func (c *Consumer) keepMessage(tag uint64, stored []byte) {
	if len(stored) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil { // nothing would give the memory back
		return
	}
	v := &c.visitor
	if unacked := v.view.unacked; len(v.messages.byTag) > 2*unacked+8 {
		for kept := range v.messages.byTag {
			if _, buffered := c.findLocked(kept); !buffered && kept+uint64(unacked) < tag {
				v.messages.take(&c.env.Bodies, kept)
			}
		}
	}
	v.messages.put(&c.env.Bodies, tag, stored)
}

// place is where a log has a message.
type place struct {
	Ref  engine.Ref
	Part uint8
}

// askMessages returns the stored messages, as far as they can be read. The error is that of the first.
var askMessages = newQuestion("messages", func(r *Replica, _ context.Context, places []place) (all [][]byte, _ error) {
	for _, p := range places {
		stored, err := r.Reader.AppendStored(nil, p.Ref, p.Part)
		if err != nil && all == nil {
			return nil, err
		}
		all = append(all, stored)
	}
	return all, nil
})

// fetch asks a host for stored messages that have about that many bytes.
func (r *Replica) fetch(ctx context.Context, places []place, bytes int64) ([][]byte, error) {
	if bytes >= outbound.Large {
		room, err := r.env.Bodies.fetching.Reserve(ctx, bytes)
		if err != nil {
			return nil, err
		}
		defer room.Release()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer r.env.Clock.AfterFunc(5*glanceLimit, cancel)() // the context of the call that reads cannot end this wait
	return askMessages.ask(ctx, r, places)
}

// storedMessage returns the message of a delivery at a guest.
func (c *Consumer) storedMessage(d *backend.Delivery) ([]byte, error) {
	c.mu.Lock()
	ahead, bodies := &c.visitor.messages, &c.env.Bodies
	if stored := ahead.take(bodies, d.Tag); stored != nil {
		c.mu.Unlock()
		return stored, nil
	}
	places, tags, bytes := []place{{d.Ref, d.Part}}, []uint64{d.Tag}, int64(d.Size)
	limit := min(fetchedBytes, bytes+ahead.room(bodies))
	for i := c.first; i < len(c.buffer) && bytes+int64(c.buffer[i].Size) <= limit; i++ {
		next := &c.buffer[i]
		bytes += int64(next.Size)
		if ahead.byTag[next.Tag] == nil {
			places = append(places, place{next.Ref, next.Part})
			tags = append(tags, next.Tag)
		}
	}
	c.mu.Unlock()

	all, err := c.Replica.fetch(c.env.Mode.Lifetime(c.id), places, bytes)
	if errors.Is(err, engine.ErrNoQuorum) { // the message is intact, so it must not wait for its deadline
		c.Requeue(d.Ticket)
		c.withdraw(d.Tag, backend.ByDeadline)
	}
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := 1; i < min(len(all), len(tags)) && c.ended == nil; i++ {
		ahead.put(bodies, tags[i], all[i])
	}
	return all[0], nil
}
