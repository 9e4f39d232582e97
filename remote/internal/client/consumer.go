package client

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// consumer implements backend.Consumer. It answers a pool's questions about its queue from the last protocol.State, without a round trip.
type consumer struct {
	// The fields up to settings do not change.
	c        *Client
	id       uint64
	origin   uint64 // of the broker to which it was attached, see knownBroker
	listener backend.Listener
	credit   bool // a pool controls the prefetch
	pulled   bool // it holds the delivery of one Get, for which the server sends no events
	done     chan struct{}
	info     backend.ConsumerInfo // written before Attach returns
	ticket   backend.Ticket       // of a Get

	settings  atomic.Pointer[model.QueueDef]
	epoch     atomic.Uint64
	resized   atomic.Int32  // the prefetch after a Resize; 0: there was none
	claimedID atomic.Uint64 // its ID in the queue after a claim; 0: there was none
	drained   atomic.Bool
	once      sync.Once // runs Close once
	err       error     // the result of Close

	mu    sync.Mutex // guards the fields below; held while a command is queued, so that none follows the close
	s     *session   // the one in which it is attached or being claimed, or was last
	lease *lease     // nil: it ends with s
	buffer
	deliveryStates
	backlogs   [2]backend.Backlog
	hasOverlay bool
	busy       bool          // the server may count deliveries of it as unacked, see idle.go
	attached   bool          // Attach has returned, so the listener is told of the end
	ended, why error         // as in package consumer: why is the first cause, and ended becomes ErrClosed with Close
	stopped    chan struct{} // nil until Stop
}

func (s *session) newConsumer(listener backend.Listener) *consumer {
	d := &consumer{c: s.c, s: s, id: s.c.consumerIDs.Add(1), origin: s.origin, listener: listener, done: make(chan struct{})}
	d.contents = map[deliveryKey][]byte{}
	return d
}

func (s *session) find(id uint64) *consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.consumers[id]
}

func (s *session) register(d *consumer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended != nil:
	case d.pulled:
		s.gets[d.id] = d
		if len(s.gets)%syncAfter == 0 {
			go s.syncAll() // it does not wait
		}
	default:
		s.consumers[d.id] = d
	}
	return s.ended
}

func (s *session) unregister(d *consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.consumers, d.id)
	delete(s.gets, d.id)
}

// create makes the call that creates d in s. If the call succeeds after ctx has ended, d is closed again.
func create[A, R any](ctx context.Context, s *session, d *consumer, call protocol.Call[A, R], args A) (R, error) {
	r := newCall(call, args)
	r.bind(s)
	r.query = true
	return exchange[R](ctx, d.c, r, func(err error) {
		if err == nil {
			_ = d.Close()
		}
	})
}

func (c *Client) Attach(ctx context.Context, queue string, opts backend.AttachOptions, to backend.Listener) (backend.Consumer, error) {
	return c.attach(ctx, protocol.Attaching{Queue: queue, Options: opts}, nil, to)
}

var _ backend.Reattacher = (*Client)(nil)

// Reattach implements backend.Reattacher.
func (c *Client) Reattach(
	ctx context.Context, lost backend.Consumer, queue string, opts backend.AttachOptions, to backend.Listener,
) (backend.Consumer, error) {
	before, _ := lost.(*consumer) // a client has no other kind
	return c.attach(ctx, protocol.Attaching{Queue: queue, Options: opts}, before, to)
}

// attachIn attaches a new consumer in s. If s ends first, that consumer is given up.
func (s *session) attachIn(ctx context.Context, a protocol.Attaching, to backend.Listener) (*consumer, error) {
	s.c.awaitReleased(ctx, a.Queue)
	d := s.newConsumer(to)
	d.credit = a.Options.Credit != 0
	a.Consumer = d.id
	a.Grace = s.graceOf(to)
	if !s.relays {
		a.Lease = model.ClientLease{}
	}
	// Deliveries may come before the answer, which says whether the consumer has a lease.
	d.lease = &lease{secret: s.secret, queue: a.Queue, options: a.Options, relayed: a.Lease}
	err := s.register(d)
	if err == nil {
		d.info, err = create(ctx, s, d, s.attachCall(to), a)
	}
	switch {
	case isLost(err):
		d.end(err)
	case err != nil:
		d.dropLease(s)
		s.unregister(d)
	case !d.info.Leased:
		d.dropLease(s)
	}
	d.info.Leased = d.info.Leased && a.Lease.Length > 0 // the caller asks about its own lease
	return d, err
}

// dropLease makes d end with s.
func (d *consumer) dropLease(s *session) {
	d.mu.Lock()
	moved := d.s != s || !d.liveLocked()
	if !moved {
		d.lease = nil
	}
	d.mu.Unlock()
	if moved {
		d.end(lostError{errEnded})
	}
}

// attach attaches a consumer, which is the successor of lost unless that is nil.
func (c *Client) attach(ctx context.Context, a protocol.Attaching, lost *consumer, to backend.Listener) (backend.Consumer, error) {
	var d *consumer
	attach := func(s *session) (again bool, err error) {
		if lost != nil {
			c.awaitClosed(ctx, lost)
			if err := c.checkOrigin(lost.origin); err != nil { // s ends before the client turns to another broker
				return false, errtext.Errorf("%w: %w", protocol.ErrDisconnected, err)
			}
		}
		d, err = s.attachIn(ctx, a, to)
		return true, err
	}
	if err := c.retryWhileRefused(ctx, func() error { return c.inSession(ctx, attach) }); err != nil {
		return nil, err
	}
	d.settings.CompareAndSwap(nil, &d.info.Queue)
	d.markAttached()
	return d, nil
}

func (d *consumer) markAttached() {
	d.mu.Lock()
	ended := d.ended
	d.attached = true
	if d.lease != nil {
		d.lease.queueID = d.info.Queue.ID
	}
	d.mu.Unlock()
	if ended != nil {
		d.listener.Ended(ended)
	}
}

// Get fetches one delivery. Without a lease it does not register the consumer with the session, since the delivery may never be settled.
// Check looks at the session instead.
func (c *Client) Get(ctx context.Context, queue string) (_ backend.Consumer, got backend.Delivery, _ error) {
	var d *consumer
	err := c.inSession(ctx, func(s *session) (again bool, err error) {
		d = s.newConsumer(backend.Signal(nil))
		d.pulled = true
		answer, err := create(ctx, s, d, protocol.Get, protocol.Getting{Consumer: d.id, Queue: queue})
		if err == nil {
			got, err = d.pull(s, &answer)
		}
		return true, err
	})
	if err != nil {
		return nil, got, err
	}
	return d, got, nil
}

// pull gives d the delivery of a Get.
func (d *consumer) pull(s *session, answer *protocol.Got) (got backend.Delivery, err error) {
	r := wire.NewReader(answer.Delivery)
	protocol.DecodeDelivery(&r, &got)
	d.contents[keyOf(got.Ticket)] = r.Rest()
	d.setBusy(true)
	d.ticket = got.Ticket
	d.info = answer.Info
	d.info.Leased = false // see relayedGetter
	d.settings.Store(&answer.Settings)
	if r.Err() != nil || !answer.Info.Leased {
		return got, r.Err()
	}
	d.attached = true
	d.lease = &lease{secret: s.secret, queue: d.info.Queue.Name, queueID: d.info.Queue.ID}
	d.lease.arrived(got.Ticket, 0)
	d.lease.extended(got.Ticket, got.Deadline)
	return got, s.register(d)
}

func (d *consumer) Info() backend.ConsumerInfo {
	info := d.info
	info.Prefetch = cmp.Or(d.resized.Load(), info.Prefetch)
	info.ID = cmp.Or(model.ConsumerID(d.claimedID.Load()), info.ID)
	return info
}

func (d *consumer) Settings() model.QueueDef { return *d.settings.Load() }

func (d *consumer) AckDeadline() time.Duration { return d.settings.Load().AckDeadline }

func (d *consumer) Epoch() uint64 { return d.epoch.Load() }

func (d *consumer) Done() <-chan struct{} { return d.done }

func (d *consumer) Err() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.why
}

func (d *consumer) endLocked(why error) {
	if d.ended == nil {
		d.why = why
		close(d.done)
	}
	d.ended = why
	d.dropBufferLocked()
	d.endRequeuesLocked()
}

func (d *consumer) endRequeuesLocked() {
	for _, requeued := range d.requeues {
		close(requeued)
	}
	d.requeues = nil
}

// end ends the consumer for a reason other than its own Close. It stays in its session, which may have to close it at the server.
func (d *consumer) end(why error) {
	d.mu.Lock()
	first := d.ended == nil
	tell := first && d.attached
	if first && !d.liveLocked() {
		// The program has not seen the buffered deliveries. If a queue still has them when d is claimed, they must not count a failure.
		d.releaseLocked(func(*backend.Delivery) bool { return true })
	}
	if first {
		d.endLocked(why)
		d.setBusyLocked(false)
	}
	if l := d.lease; l != nil && l.givenUp == nil {
		l.givenUp = why
		l.announce()
	}
	d.mu.Unlock()
	if tell {
		d.listener.Ended(why)
	}
	d.listener.Wake()
}

// commandLocked sends a command, unless the consumer has ended.
func (d *consumer) commandLocked(cmd protocol.Command) {
	if cmd.Op == protocol.OpAbandon || cmd.Op == protocol.OpRequeue {
		d.abandoned.Add(d.over, keyOf(cmd.Ticket))
	}
	if d.ended != nil || d.lease != nil && !d.lease.note(&cmd, d.c.Clock.Now) {
		return
	}
	d.writeLocked(&cmd)
	if d.lease != nil && d.lease.ledgers[0].unsynced >= syncAfter && d.wantsSyncLocked() {
		go d.s.sync([]*consumer{d}) // ends with the session at the latest
	}
}

func (d *consumer) writeLocked(cmd *protocol.Command) {
	cmd.Consumer = d.id
	d.s.link.End(cmd.AppendTo(d.s.link.BeginAs(link.Prompt, protocol.FrameCommand)))
	d.s.flush()
}

func (d *consumer) command(cmd protocol.Command) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.commandLocked(cmd)
}

func (d *consumer) setState(s *protocol.State) {
	d.epoch.Store(s.Epoch)
	d.mu.Lock()
	d.backlogs = s.Backlogs
	if d.credit || s.Answered { // other consumers also get a state when only their epoch has changed
		d.setBusyLocked(s.Backlogs[0].Unacked+s.Backlogs[1].Unacked > 0)
	}
	d.mu.Unlock()
	if s.Answered {
		d.listener.Notify(backend.Answered, backend.Ticket{})
		d.listener.Notify(backend.Answered, backend.Ticket{Overlay: true})
	}
	if !d.credit { // the epoch has changed
		d.listener.Wake()
	}
}

func (d *consumer) notify(e protocol.Event) {
	d.mu.Lock()
	tell := d.ended == nil
	switch e.What { //nolint:exhaustive // the others only concern the listener
	case backend.Withdrew:
		tell = d.withdrawLocked(e.Ticket, e.Why) && tell
	case backend.Aborted:
		tell = d.abortLocked(e.Ticket) && tell
	case backend.OverlayAttached:
		tell = tell && !d.hasOverlay
		d.hasOverlay = true
		if l := d.lease; l != nil && l.overlayUnknown {
			l.overlayUnknown = false
			if l.prefetch[1].Op != 0 {
				d.commandLocked(l.prefetch[1])
			}
		}
	case backend.NotSettled:
		d.lease.notSettled(e.Ticket)
	case protocol.Requeued:
		tell = false
		d.requeuedLocked(e.Ticket)
	}
	d.mu.Unlock()
	if tell {
		d.listener.Notify(e.What, e.Ticket)
	}
}

func (d *consumer) Backlog(overlay bool) (b backend.Backlog, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b = d.backlogs[side(overlay)]
	for _, waiting := range d.waiting[d.first:] {
		if waiting.Overlay == overlay {
			b.Buffered++
		}
	}
	return b, d.ended == nil
}

func side(overlay bool) int {
	if overlay {
		return 1
	}
	return 0
}

func (d *consumer) SetPrefetch(_ context.Context, overlay bool, n, window int32, resend bool) {
	s := backend.Settlement{Ticket: backend.Ticket{Overlay: overlay}, Sync: resend}
	cmd := protocol.Command{Op: protocol.OpSetPrefetch, Settlement: s, Number: int64(n)}
	d.mu.Lock()
	defer d.mu.Unlock()
	if window > 0 {
		cmd.Op = protocol.OpSetWindow
		cmd.Tag = uint64(window)
	}
	d.commandLocked(cmd)
}

func (d *consumer) Probe(ctx context.Context, overlay bool) error {
	return errorOf(consumerCall(ctx, d, protocol.Probe, protocol.Probing{Consumer: d.id, Overlay: overlay}))
}

func (d *consumer) Suspend(aside bool) error {
	d.mu.Lock()
	if d.lease != nil {
		d.lease.aside = aside
	}
	d.mu.Unlock()
	return errorOf(consumerCall(context.Background(), d, protocol.StandAside, protocol.StandingAside{Consumer: d.id, Aside: aside}))
}

// Peers gives up after a second, because a pool may hold a lock during the call. The answer only decides whether to hand messages to other
// consumers.
func (d *consumer) Peers() (n int, room bool) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	peers, _ := consumerCall(ctx, d, protocol.Peers, protocol.Consumer{Consumer: d.id})
	return peers.Count, peers.Room
}

func (d *consumer) wait(ctx context.Context, call protocol.Call[protocol.Consumer, protocol.None]) error {
	return errorOf(consumerCall(ctx, d, call, protocol.Consumer{Consumer: d.id}))
}

func (d *consumer) CatchUp() { _ = d.wait(context.Background(), protocol.CatchUp) }

func (d *consumer) AwaitSteps() { _ = d.wait(context.Background(), protocol.AwaitSteps) }

func (d *consumer) Stop() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended != nil && d.stopped == nil {
		return chans.Closed
	}
	if d.stopped == nil {
		stopped := make(chan struct{})
		d.stopped = stopped
		go func() { // ends with the session at the latest
			defer close(stopped)
			d.listener.Wake()
			_ = d.callUnlessIdle(d.halt)
		}()
	}
	return d.stopped
}

// halt stops the deliveries at the server, and requeues those that have not been taken.
func (d *consumer) halt() error {
	err := d.wait(context.Background(), protocol.Stop) // no delivery follows the answer
	d.mu.Lock()
	defer d.mu.Unlock()
	d.halted = true
	d.releaseLocked(func(*backend.Delivery) bool { return true })
	return err
}

func (d *consumer) Cancel(ctx context.Context) error {
	if err := d.Err(); err != nil {
		return err
	}
	if _, stopped := chans.Await(ctx, d.Stop()); !stopped {
		return ctx.Err()
	}
	err := d.wait(ctx, protocol.Cancel)
	if err != nil {
		err = cmp.Or(d.Err(), err)
	}
	return err
}

func (d *consumer) Resize(ctx context.Context, n int32) error {
	err := d.Err()
	if err == nil {
		err = errorOf(consumerCall(ctx, d, protocol.Resize, protocol.Resizing{Consumer: d.id, Prefetch: n}))
	}
	if err != nil {
		return cmp.Or(d.Err(), err)
	}
	d.resized.Store(n)
	return nil
}

func (d *consumer) Drain(ctx context.Context) error {
	if d.drained.Load() {
		return nil
	}
	err := d.Err()
	if err == nil {
		if _, stopped := chans.Await(ctx, d.Stop()); !stopped {
			return ctx.Err()
		}
		err = d.callUnlessIdle(func() error { return d.awaitSettled(ctx) })
	}
	switch {
	case err == nil || d.drained.Load():
		d.drained.Store(true)
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return cmp.Or(d.Err(), err)
}

// awaitSettled waits until all deliveries are settled. The call counts as a watch, so that it cannot use up the budget that the acks need.
func (d *consumer) awaitSettled(ctx context.Context) error {
	return errorOf(repeat[protocol.None](ctx, d, repeatable{request: func(*session) *request {
		r := newCall(protocol.WatchDrain, protocol.Consumer{Consumer: d.id})
		r.query = true
		r.class = watching
		return r
	}}))
}

func (d *consumer) Close() error { return d.close(protocol.Closing{}) }

func (d *consumer) CloseAsFailed() error { return d.close(protocol.Closing{Lost: true}) }

func (d *consumer) close(how protocol.Closing) error {
	how.Consumer = d.id
	d.once.Do(func() {
		d.mu.Lock()
		stopped := d.stopped
		d.mu.Unlock()
		if stopped != nil {
			<-stopped // so that its requeues come before the detach
		}
		d.mu.Lock()
		before := d.ended
		d.endLocked(engine.ErrClosed)
		d.mu.Unlock()
		d.listener.Wake()
		// It stays in its session until the answer, so that its last settlements reach the next server if this one goes.
		err := d.callUnlessIdle(func() error {
			err := errorOf(consumerCall(context.Background(), d, protocol.Close, how))
			d.mu.Lock()
			defer d.mu.Unlock()
			d.setBusyLocked(false)
			if d.liveLocked() {
				d.s.unregister(d)
			}
			return err
		})
		if before == nil && !errors.Is(err, backend.ErrSessionLost) && !errors.Is(err, engine.ErrClosed) &&
			!errors.Is(err, backend.ErrStaleDelivery) { // in these cases the consumer has ended anyway
			d.err = err
		}
	})
	return d.err
}
