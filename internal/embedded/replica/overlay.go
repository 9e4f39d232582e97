package replica

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// The overlay of a durable queue holds its transient messages. It is a replica of its own on a log in memory, with the settings of the
// queue. Package replicaset opens it for the first transient message, and closes it when the queue is deleted, the broker is closed, or
// another node becomes the leader of the queue. Nothing that the queue's own log determines depends on the overlay.
//
// A queue has no overlay if one of its features needs all messages in one place, or if all nodes of a cluster take calls. Transient
// messages are then stored as durable ones.

// merge presents two consumers as one: that of the queue, and one in its overlay. Each may have up to the prefetch unacked. Next returns at
// most that many of both together, by level and then by arrival.
//
// Transient messages that wait behind unacked durable ones are requeued in the overlay, where other consumers can get them. The reverse
// would need the log, so it is not done: while a consumer processes transient messages, up to a prefetch of durable ones may wait for it.
//
// A pool does none of this: it takes from both buffers itself, and gives each consumer its own credit.
//
// Invariants, while Consumer.mu is free:
//
//  1. shown has the unsettled deliveries of both consumers that are not in a buffer. It may contain some that have just ended.
//  2. base counts those of the queue itself.
//  3. The tags that Next has returned are strictly ascending.
type merge struct {
	overlay  *Consumer   // the consumer in the overlay; fixed
	attached atomic.Bool // the overlay knows its consumer

	order invariant.Mutex // held while deliveries from the overlay are stopped or resumed

	shown  map[deliveryKey]uint64 // the public tag of each; this block is guarded by the mu of the outer consumer
	base   int
	tag    uint64 // the latest public tag
	shut   bool   // overlay gets no messages for now
	paused bool   // overlay gets no messages any more
}

// deliveryKey identifies a delivery by its tag in the machine.
type deliveryKey struct {
	overlay bool
	tag     uint64
}

// MergeWith makes c also consume from the overlay of its queue. It does nothing if c is closed or already does so.
func (c *Consumer) MergeWith(transient *Replica) {
	c.merging.Lock()
	defer c.merging.Unlock()
	if c.merged.Load() != nil || transient.Serves(context.Background()) != nil {
		return
	}
	opts := backend.AttachOptions{Prefetch: c.prefetch.Load(), Priority: c.priority, Credit: c.credit}
	overlay := transient.makeConsumer(c.queue, opts, c.listener)
	overlay.outer = c
	j := &merge{overlay: overlay, shown: make(map[deliveryKey]uint64)}
	transient.register(overlay) // before Drain can ask for its unacked deliveries
	if !c.connect(j) {
		transient.unregister(overlay)
		return
	}
	// An error means that the overlay is being closed, and its consumer with it.
	_, _ = transient.Call(context.Background(), Lazily, overlay.attachCommand().AppendTo)
	c.listener.Notify(backend.OverlayAttached, overlay.ticket(0, 0))
	j.attached.Store(true)
	c.wake()
	if c.Err() != nil {
		_ = overlay.Close() // Close of c may have come before overlay was attached
		return
	}
	if c.halted.Load() {
		c.pauseMerged()
	}
}

// connect counts the unacked deliveries of c, and makes j its merge from then on.
func (c *Consumer) connect(j *merge) bool {
	c.Replica.mu.Lock()
	defer c.Replica.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil {
		return false
	}
	if q := c.Replica.m.Queues[c.queue.ID]; q != nil {
		last, held := q.Tags(c.id)
		j.tag = last
		for _, tag := range held {
			j.shown[deliveryKey{tag: tag}] = tag
		}
	}
	for _, l := range slices.Concat(c.buffer[c.first:], c.incoming) {
		delete(j.shown, deliveryKey{tag: l.Tag})
	}
	if c.leaving != 0 {
		maps.DeleteFunc(j.shown, func(l deliveryKey, _ uint64) bool { return l.tag >= c.leaving })
	}
	j.base = len(j.shown)
	c.merged.Store(j)
	return true
}

// popMerged takes up to limit deliveries from both buffers, and appends them to dst. The caller holds c.mu.
func (c *Consumer) popMerged(j *merge, dst []backend.Delivery, limit int) []backend.Delivery {
	j.overlay.mu.Lock()
	defer j.overlay.mu.Unlock()
	for range limit {
		from := j.nextLocked(c)
		if from == nil || len(j.shown) >= int(c.prefetch.Load()) {
			return dst
		}
		dst = from.popLocked(dst, 1)
		j.tag++
		j.shown[deliveryKey{from != c, dst[len(dst)-1].Tag}] = j.tag
		if from == c {
			j.base++
		}
	}
	c.wake() // there may be more, for another goroutine
	return dst
}

// nextLocked returns the consumer whose buffer has the next delivery, or nil if both are empty. The caller holds the locks of both.
func (j *merge) nextLocked(c *Consumer) *Consumer {
	o := j.overlay
	switch own, transient := c.first < len(c.buffer), o.first < len(o.buffer); {
	case transient && (!own || o.buffer[o.first].Before(&c.buffer[c.first])):
		return o
	case own:
		return c
	}
	return nil
}

// of returns the consumer that has a delivery: c, or the one that serves it in the overlay. The consumer of a Get is never merged, and may
// itself be in an overlay.
func (c *Consumer) of(overlay bool) *Consumer {
	if j := c.merged.Load(); overlay && j != nil {
		return j.overlay
	}
	return c
}

// origin returns the consumer of a popped delivery, and its public tag.
func (c *Consumer) origin(j *merge, l *backend.Delivery) (*Consumer, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	from := c.of(l.Overlay)
	if tag, ok := j.shown[deliveryKey{l.Overlay, l.Tag}]; ok {
		return from, tag
	}
	j.tag++ // it was withdrawn meanwhile
	return from, j.tag
}

// putBackMerged returns transient deliveries to the buffer of the overlay, and removes all of rest from shown. It returns the deliveries of
// the queue itself. The caller holds c.mu.
func (c *Consumer) putBackMerged(j *merge, rest []backend.Delivery) (own []backend.Delivery) {
	var transient []backend.Delivery
	for _, l := range rest {
		j.drop(deliveryKey{l.Overlay, l.Tag})
		if l.Overlay {
			transient = append(transient, l)
		} else {
			own = append(own, l)
		}
	}
	j.overlay.putBack(transient)
	return own
}

// returned records that a delivery is over: it was settled or withdrawn.
func (c *Consumer) returned(tag uint64) {
	o, transient := c.owner()
	j := o.merged.Load()
	if j == nil {
		return
	}
	o.mu.Lock()
	j.drop(deliveryKey{transient, tag})
	o.mu.Unlock()
	o.wake()
}

// returnedUpTo is returned for all deliveries with a tag up to this one.
func (c *Consumer) returnedUpTo(tag uint64) {
	o, transient := c.owner()
	j := o.merged.Load()
	if j == nil {
		return
	}
	o.mu.Lock()
	for d := range j.shown {
		if d.overlay == transient && d.tag <= tag {
			j.drop(d)
		}
	}
	o.mu.Unlock()
	o.wake()
}

// owner returns the consumer that the user has: c itself or, if transient is true, the one that c serves in the overlay.
func (c *Consumer) owner() (o *Consumer, transient bool) {
	if c.outer != nil {
		return c.outer, true
	}
	return c, false
}

func (j *merge) drop(l deliveryKey) {
	if _, ok := j.shown[l]; !ok {
		return
	}
	delete(j.shown, l)
	if !l.overlay {
		j.base--
	}
}

// upToMerged splits an AckUpTo between the two consumers. The caller holds c.mu.
func (c *Consumer) upToMerged(j *merge, tag uint64) (own uint64, transient *acking) {
	transient = &acking{consumer: j.overlay}
	for d, t := range j.shown {
		switch {
		case t > tag:
		case d.overlay:
			transient.tag = max(transient.tag, d.tag)
		default:
			own = max(own, d.tag)
		}
	}
	if transient.tag == 0 {
		return own, nil
	}
	j.overlay.mu.Lock()
	j.overlay.ackedTo = max(j.overlay.ackedTo, transient.tag)
	j.overlay.marked.Store(true)
	j.overlay.mu.Unlock()
	return own, transient
}

// balance stops the consumer in the overlay while durable messages fill the prefetch, so that transient messages go to other consumers, and
// resumes it later. It is called before and after deliveries are taken, without any Replica.mu.
func (c *Consumer) balance(j *merge) {
	if c.credit != 0 {
		return // the pool sets both prefetches
	}
	j.order.Lock()
	defer j.order.Unlock()
	c.mu.Lock()
	if c.ended != nil { // overlay is detached, or will be, and an attach would bring it back
		c.mu.Unlock()
		return
	}
	shut := j.paused || j.base >= int(c.prefetch.Load()) || c.aside.Load()
	same := shut == j.shut
	j.shut = shut
	c.mu.Unlock()
	if same {
		return
	}
	prefetch := c.prefetch.Load()
	if shut {
		prefetch = 0
	}
	// An error, here and below, means that the overlay is being closed.
	_ = j.overlay.Replica.Post(machine.Attach{Queue: c.queue.ID, Consumer: j.overlay.id, Prefetch: prefetch}.AppendTo)
	if shut {
		j.overlay.GiveBack()
	}
}

// resizeOverlay gives the consumer in the overlay, if there is one, the prefetch of c.
func (c *Consumer) resizeOverlay() {
	c.merging.Lock()
	defer c.merging.Unlock()
	j := c.merged.Load()
	if j == nil {
		return
	}
	j.order.Lock()
	n := c.prefetch.Load()
	j.overlay.setPrefetch(n)
	c.mu.Lock()
	open := !j.shut && !j.paused && c.ended == nil
	c.mu.Unlock()
	if open { // an error means that the overlay is being closed
		_ = j.overlay.Replica.Post(machine.Attach{Queue: c.queue.ID, Consumer: j.overlay.id, Prefetch: n}.AppendTo)
	}
	j.order.Unlock()
	c.wake() // Take balances, and may return more now
}

// rebalance is balance if c has an overlay.
func (c *Consumer) rebalance() {
	if j := c.merged.Load(); j != nil {
		c.balance(j)
	}
}

// pauseMerged stops the consumer in the overlay for good.
func (c *Consumer) pauseMerged() {
	j := c.merged.Load()
	if j == nil {
		return
	}
	c.mu.Lock()
	j.paused = true
	c.mu.Unlock()
	c.balance(j)
	j.overlay.shut()
}

// FollowBase copies the settings of a queue, and whether it is paused, to its overlay r.
func (r *Replica) FollowBase(id model.QueueID) {
	r.syncing.Lock()
	defer r.syncing.Unlock()
	var def model.QueueDef
	paused := false
	if !r.Base.inQueue(id, func(q *machine.Queue) { def, paused = OverlaySettings(q.Def), q.Paused() }) {
		return // the queue was deleted, and its overlay will be closed
	}
	r.mu.Lock()
	own := r.m.Queues[id]
	sameDef, samePause, revision := own.Def.Settings.Equal(def.Settings), own.Paused() == paused, own.Revision+1
	r.mu.Unlock()
	// An error means that the overlay has been closed.
	if !sameDef {
		_ = r.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendQueueUpdate(dst, at, def, revision) })
	}
	if !samePause {
		_ = r.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendPause(dst, at, id, paused) })
	}
}

// OverlaySettings returns the settings for the overlay of a queue. Features that need all messages of the queue are off.
func OverlaySettings(d model.QueueDef) model.QueueDef {
	d.MaxMessages = 0
	d.MaxBytes = 0
	d.Overflow = 0
	d.Expires = 0
	d.Dedup = model.Dedup{}
	d.Inbox = model.InboxMemory{}
	d.Status = model.StatusMemory{}
	d.Fairness = model.Fairness{}
	d.Rate = model.Rate{}
	d.Concurrency = 0
	return model.QueueDef{ID: d.ID, Settings: d.Settings.WithDefaults()}
}
