package server

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/suspect"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// consumer is the server's side of a client's consumer. It is also the backend.Listener of the corresponding consumer in the backend.
type consumer struct {
	// These fields do not change once the backend has the consumer.
	s       *session
	id      uint64
	credit  bool          // the client controls the prefetch
	claimed bool          // it comes from an earlier session
	relayed bool          // it belongs to a client of the client
	grace   time.Duration // what its client has said; see Grace

	// These six fields do not change once ready is set.
	backend.Consumer
	bodies backend.BodySource // the same consumer; nil if the backend is in another process
	leased backend.Leased     // the same consumer; nil unless it has a lease
	info   backend.ConsumerInfo
	pulled *backend.Ticket // the only delivery of a Get, whose backend consumer all clients share
	screen *screen         // nil unless each message needs a permission of its own
	ready  bool            // guarded by session.mu
	early  []event         // what a claimed consumer was told before it was ready; guarded by session.mu
	intake intake

	dirty      atomic.Bool      // it is in the session's outbox, or not ready yet
	answered   atomic.Bool      // for State.Answered
	hasOverlay atomic.Bool      // the event OverlayAttached has arrived
	closed     atomic.Bool      // the client has closed it
	untaken    atomic.Int64     // bytes sent that the client has not taken; see protocol.ConsumerWindow
	prefetch   [2]atomic.Int32  // for the queue and its overlay; only with credit
	lastTag    [2]atomic.Uint64 // of the last delivery sent, for the queue and its overlay

	sent atomic.Pointer[chan struct{}] // see awaitSent

	// attaching keeps Suspend from running during or after close. Suspend changes the prefetch with an attach command, which would
	// bring a closed consumer back.
	attaching waitLock

	// These fields are owned by the sender.
	taken       [1]backend.Delivery
	state       protocol.State
	settings    model.Settings
	polling     atomic.Bool
	endReported bool   // the client has been told that the consumer has ended
	idleAt      uint64 // the sum of lastTag when reportIdle last reported it
	stopped     bool   // it gets no more deliveries; a further Take would only wake it again

	transit      transit
	awaitedBytes int64 // the size of the delivery for which it waits in session.waiting, or 0
}

// side is 1 for the overlay of a queue, and otherwise 0.
func side(overlay bool) int {
	if overlay {
		return 1
	}
	return 0
}

// register reserves a consumer id. find does not return the consumer until ready is set.
func (c *session) register(id uint64, credit int32) (*consumer, error) {
	d := &consumer{s: c, id: id, credit: credit != 0, attaching: make(waitLock, 1)}
	d.dirty.Store(true)
	d.prefetch[0].Store(credit)
	d.prefetch[1].Store(credit)
	c.mu.Lock()
	full := len(c.consumers) >= protocol.MaxConsumers
	c.mu.Unlock()
	if full {
		c.dropEndedPulls()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.consumers[id] != nil:
		return nil, engine.Invalid("Consumer", "%d is in use", id)
	case len(c.consumers) >= protocol.MaxConsumers:
		return nil, errtext.Errorf("%w consumers and unsettled deliveries of Get, limit %d", engine.ErrTooMany, protocol.MaxConsumers)
	}
	c.consumers[id] = d
	return d, nil
}

// dropEndedPulls forgets the deliveries of Get that have ended without being settled by the client.
func (c *session) dropEndedPulls() {
	for _, d := range c.listConsumers(true) {
		if d.Check(*d.pulled) != nil {
			c.unregister(d)
		}
	}
}

func (c *session) unregister(d *consumer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.consumers[d.id] == d {
		delete(c.consumers, d.id)
	}
}

// find returns the consumer with that id, or nil if it does not exist or is not ready.
func (c *session) find(id uint64) *consumer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.consumers[id]; d != nil && d.ready {
		return d
	}
	return nil
}

// listConsumers returns the consumers of Get if pulled is set, and otherwise the subscribed consumers, oldest first.
func (c *session) listConsumers(pulled bool) (all []*consumer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.consumers {
		if d.ready && (d.pulled != nil) == pulled {
			all = append(all, d)
		}
	}
	slices.SortFunc(all, func(a, b *consumer) int { return cmp.Compare(a.id, b.id) })
	return all
}

func checkOptions(o backend.AttachOptions) error {
	if o.Prefetch < 1 || o.Prefetch > model.MaxPrefetch || o.Credit < 0 || o.Credit > model.MaxPrefetch ||
		o.Priority < -model.MaxConsumerPriority || o.Priority > model.MaxConsumerPriority {
		return engine.Invalid("SubscribeOptions", "has a prefetch or a priority that is out of range")
	}
	return nil
}

func (c *session) attach(ctx context.Context, a protocol.Attaching) (backend.ConsumerInfo, error) {
	return c.attachWith(ctx, &a, false)
}

// attachExtending keeps the exact ack deadline on a Unix socket, where the only outage is the end of the server.
func (c *session) attachExtending(ctx context.Context, a protocol.Attaching) (backend.ConsumerInfo, error) {
	return c.attachWith(ctx, &a, !c.local)
}

func (c *session) attachWith(ctx context.Context, a *protocol.Attaching, autoExtend bool) (info backend.ConsumerInfo, err error) {
	defer func() {
		if c.isNodeFailure(err) {
			err = c.withhold(ctx, err)
		}
	}()
	if err := checkOptions(a.Options); err != nil {
		return info, err
	}
	if err := c.mayUse(ctx, Consume, a.Queue); err != nil {
		return info, err
	}
	d, err := c.register(a.Consumer, a.Options.Credit)
	if err != nil {
		return info, err
	}
	d.grace = a.Grace
	lease, err := d.chooseLease(c.secret, a.Lease)
	if err == nil {
		lease.AutoExtend = lease.AutoExtend || autoExtend
		d.Consumer, err = c.backend.AttachLeased(ctx, a.Queue, a.Options, lease, d)
	}
	if err != nil {
		c.unregister(d)
		return info, err
	}
	d.start()
	return d.info, nil
}

// start makes a consumer ready that has been attached or claimed.
func (d *consumer) start() {
	c := d.s
	d.info = d.Info()
	if d.info.Leased {
		d.leased, _ = d.Consumer.(backend.Leased)
	}
	d.bodies, _ = d.Consumer.(backend.BodySource)
	d.settings = d.info.Queue.Settings
	d.screen = newScreen(d)
	c.mu.Lock()
	defer c.mu.Unlock()
	// There is no need to wake the sender, since the answer to this call does.
	c.outbox.dirty = append(c.outbox.dirty, d)
	c.outbox.events = append(c.outbox.events, d.early...)
	d.early = nil
	d.ready = true
	if !c.connected {
		d.followConnectionLocked()
	}
}

func (c *session) get(ctx context.Context, a protocol.Getting) (got protocol.Got, err error) {
	if err := c.mayUse(ctx, Consume, a.Queue); err != nil {
		return got, err
	}
	d, err := c.register(a.Consumer, 0)
	if err != nil {
		return got, err
	}
	var m model.Message
	var details backend.Details
	d.Consumer, d.taken[0], err = c.leases.getter.Get(ctx, a.Queue)
	if err == nil {
		err = backend.ReadPulled(ctx, d.Consumer, &d.taken[0], func() (body []byte, err error) {
			details, err = d.Read(&d.taken[0], new(payload.Slab), &m)
			return m.Body, err
		})
	}
	if err == nil {
		err = d.checkPulled(ctx, a.Queue, &m, details.Deaths)
	}
	if err != nil {
		c.unregister(d)
		return got, err
	}
	d.info = d.Info()
	if d.info.Leased {
		d.leased, _ = d.Consumer.(backend.Leased)
	}
	d.pulled = &d.taken[0].Ticket
	content := protocol.Content{Deaths: details.Deaths}
	got = protocol.Got{Info: d.info, Settings: d.Settings()}
	got.Delivery = protocol.AppendDelivery(nil, &d.taken[0], details.Tag, content, &m, codec.EncodeHeaders(m.Headers))
	c.delivered.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	d.ready = true
	if got.Settings.Inbox.Window != 0 {
		c.inboxes[d.info.Queue.ID] = d.Consumer
	}
	return got, nil
}

// close requeues the deliveries of d. They count a failure if the client is lost.
func (d *consumer) close(lost bool) error {
	d.attaching.Lock()
	defer d.attaching.Unlock()
	if d.screen != nil && !d.closed.Load() && !d.screen.ended.Load() {
		d.screen.closeLocked()
	}
	d.closed.Store(true)
	switch {
	case d.pulled != nil:
		s := backend.Settlement{Ticket: *d.pulled, Verdict: model.SettleRelease}
		if lost {
			s.Verdict = model.SettleNack
			s.Note = model.ErrorSessionLost
		}
		_, err := d.Settle(context.Background(), s)
		return err
	case lost:
		return d.CloseAsFailed()
	}
	return d.Close()
}

// Wake implements backend.Listener.
func (d *consumer) Wake() {
	if d.credit && d.intake.away.Load() {
		go d.requeueUnsent() // a delivery may have been on its way; the goroutine waits only for room in the log
	}
	if d.dirty.Load() || d.dirty.Swap(true) {
		return
	}
	d.s.mu.Lock()
	d.s.outbox.dirty = append(d.s.outbox.dirty, d)
	d.s.mu.Unlock()
	d.s.notify()
}

// Grace implements backend.Graceful. The jobs of a client elsewhere go on at the next server, so it cannot hold up a deploy.
func (d *consumer) Grace() time.Duration {
	if !d.s.local {
		return 0
	}
	return d.grace
}

// SuspectGate implements suspect.Process.
func (d *consumer) SuspectGate() *suspect.Gate { return &d.s.suspects }

// Connected implements suspect.Process.
func (d *consumer) Connected() bool {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	return d.s.connected
}

// Ended implements backend.Listener.
func (d *consumer) Ended(error) { d.Wake() }
