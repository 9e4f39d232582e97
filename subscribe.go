package bourse

// This file has the Subscription, and how it ends with its broker. internal/machine/deliver.go assigns messages to it, and they wait in the
// buffer of its consumer (internal/embedded/consumer) until Next takes them. ledger.go has the calls that settle them.

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/storage"
)

// Subscription is a consumer of one queue. It is safe for concurrent use.
//
// Messages are prefetched before Next asks for them. If Next has not taken them after two thirds of Queue.AckDeadline, they are all
// requeued at their original positions, which counts in Delivery.Deliveries but not as a failure. They go to another consumer with room, or
// to this one again in smaller batches until it has caught up. So only a delivery that Next has returned can miss its deadline.
//
// On a node of a cluster, a subscription outlasts a time without a quorum: Next waits, and then goes on. A delivery from before can still
// be settled. If the other nodes have requeued it meanwhile, that gives ErrStaleDelivery once this node knows. Where the end of a
// subscription is a fence, it ends with ErrNoQuorum instead: with SubscribeOptions.Exclusive, and for a queue with SingleActiveConsumer,
// Exclusive or AutoDelete.
//
// On a client of package remote, a subscription outlasts the loss of its session in the same way, but deliveries from before are then
// stale. A fence ends with remote.ErrDisconnected, and any subscription with remote.ErrOtherBroker if its server has other data by then.
type Subscription struct {
	subscriptionHandle

	b    *Broker
	from pool.Subscriber
	auto bool
	amqp bool

	cancelled atomic.Bool
	panics    panicWatch
}

// Subscribe starts a consumer on a queue, or on one shard (see ShardName), until the Subscription is closed. Prefetching begins
// immediately. Errors: ErrNotFound, ErrLocked, ErrInUse, ErrTooMany above 20,000 consumers per queue, an *InvalidError, ErrClosed,
// ErrStorage, ErrNotLeader or ctx.Err(). A cluster node whose disk is too full to keep up with the others returns ErrDiskFull after
// the length of its lease; call again later, or use another node.
func (b *Broker) Subscribe(ctx context.Context, queue string, opts SubscribeOptions) (*Subscription, error) {
	if opts.Prefetch < 0 || opts.Prefetch > MaxPrefetch {
		return nil, errorf("subscribe to %.255q: %w", queue, engine.Invalid("SubscribeOptions.Prefetch",
			"%d, must be 0 to %d", opts.Prefetch, MaxPrefetch))
	}
	if opts.Priority < -MaxConsumerPriority || opts.Priority > MaxConsumerPriority {
		return nil, errorf("subscribe to %.255q: %w", queue, engine.Invalid("SubscribeOptions.Priority",
			"%d, must be %d to %d", opts.Priority, -MaxConsumerPriority, MaxConsumerPriority))
	}
	s := &Subscription{b: b, auto: opts.AutoAck, amqp: backend.IsForAMQP(b.guard.Shield(ctx))}
	s.setHandle()
	s.panics.before = guard.Panics()
	attach := backend.AttachOptions{
		Prefetch: int32(cmp.Or(opts.Prefetch, defaultPrefetch)), Priority: int32(opts.Priority), Exclusive: opts.Exclusive, AMQP: s.amqp,
	}
	if err := s.from.Attach(ctx, b.workers, queue, attach, func() { b.subscriptions.remove(s) }); err != nil {
		return nil, err
	}
	if !b.subscriptions.add(s) {
		_ = s.Close() // the error below says more
		return nil, errorf("subscribe to %.255q: %w", queue, ErrClosed)
	}
	if s.Err() != nil { // it has ended before it was added
		b.subscriptions.remove(s)
	}
	return s, nil
}

// SubscribeOptions configure a Subscription.
type SubscribeOptions struct {
	// Prefetch limits the subscription's unacked deliveries, including those that Next has not returned yet: 256 by default, at most
	// MaxPrefetch. A higher value raises the throughput of a fast consumer, but leaves fewer messages to the others.
	Prefetch int
	// Priority is the consumer priority, from -MaxConsumerPriority to MaxConsumerPriority. A subscription receives nothing while one with a
	// higher priority has room in its prefetch.
	Priority int
	// AutoAck acks each delivery when Next returns it, so the message is lost if the consumer then fails. This is not strictly
	// at-most-once: a crash before the ack is committed causes a redelivery, and counts a failure.
	AutoAck bool
	// Exclusive makes this the queue's only consumer, on all nodes. Subscribe fails with ErrInUse if there is another, and so do Subscribe
	// and Work until this one ends or is cancelled. Get still works.
	Exclusive bool
}

// defaultPrefetch is enough for a fast consumer, and leaves part of a backlog to the others.
const defaultPrefetch = 256

// Next blocks until a delivery is available, and returns it. A message whose TTL has ended in the prefetch goes back to its queue, and
// expires there. That does not hold for NoWait, or with AutoAck.
//
// Errors: ctx.Err(), which also matches ErrNoQuorum if the node has none, or remote.ErrDisconnected if a client is reconnecting; ErrClosed
// after Close, Cancel, Drain or Broker.Shutdown; ErrQueueGone if the queue was deleted; ErrStorage for an unreadable message. Such a
// message is reported once, and the next call continues after it; ErrStorage describes what happens to it.
func (s *Subscription) Next(ctx context.Context) (*Delivery, error) {
	for {
		if err := s.from.Interrupted(ctx); err != nil {
			return nil, err
		}
		var d *Delivery
		c := s.from.Current()
		in := acquireArena()
		got, err := c.Take(in.taken[:0], 1)
		if len(got) > 0 && got[0].Size < outbound.Large {
			d, err = s.deliver(ctx, in, c, &got[0])
		} else if len(got) > 0 {
			d, err = s.deliverLarge(ctx, in, c, got)
		}
		in.release()
		switch {
		case d != nil:
			return d, nil
		case err != nil:
			if err := s.from.AwaitSuccessor(ctx, c, err); err != nil {
				return nil, s.from.Describe("next", err)
			}
		case len(got) == 0:
			s.from.Wait(ctx)
		}
	}
}

// NextBatch blocks until a delivery is available, and returns all that are, up to limit and at most 4,096. Errors are those of Next. It can
// return deliveries together with an error, and the next call continues after the message that failed.
func (s *Subscription) NextBatch(ctx context.Context, limit int) ([]*Delivery, error) {
	if limit < 1 {
		return nil, s.from.Describe("next", engine.Invalid("limit", "%d, must be at least 1", limit))
	}
	buffer := make([]backend.Delivery, 0, min(limit, 64))
	for {
		if err := s.from.Interrupted(ctx); err != nil {
			return nil, err
		}
		c := s.from.Current()
		got, err := c.Take(buffer, min(limit, 4096))
		if err == nil && len(got) == 0 {
			s.from.Wait(ctx)
			continue
		}
		var batch []*Delivery
		if err == nil {
			batch, err = s.deliverAll(ctx, c, got)
		}
		err = s.from.AwaitSuccessor(ctx, c, err)
		if len(batch) > 0 || err != nil {
			return batch, s.from.Describe("next", err)
		}
	}
}

// All iterates over the deliveries until the subscription is closed. It waits out a shortage of file descriptors. Any
// other error of Next is yielded with nil, and ends the iteration.
func (s *Subscription) All(ctx context.Context) iter.Seq2[*Delivery, error] {
	return func(yield func(*Delivery, error) bool) {
		var d *Delivery
		defer func() {
			if d != nil && s.panics.panicking() { // the program may recover before it calls Close
				s.panics.panicked.Store(d)
			}
		}()
		for {
			var err error
			d, err = s.Next(ctx)
			if errors.Is(err, ErrClosed) {
				return
			}
			if errors.Is(err, storage.ErrNoDescriptor) && errors.Is(err, backend.ErrUnreadable) {
				s.awaitDescriptors(ctx)
				continue
			}
			if !yield(d, err) || err != nil {
				return
			}
		}
	}
}

// Active reports whether this is the queue's active consumer, and returns its Delivery.Epoch. Without Queue.SingleActiveConsumer, every
// open subscription is active with epoch 0. The first subscription of a queue is active when Subscribe returns, and its successor when the
// Close of the first returns.
func (s *Subscription) Active() (epoch uint64, active bool) {
	if s.Err() != nil || s.cancelled.Load() {
		return 0, false
	}
	epoch = s.from.Current().Epoch()
	return epoch, epoch != 0 || !s.from.Queue().SingleActiveConsumer
}

// ID identifies the subscription within its queue, as in Browsed.Holder. It changes if the other nodes of a cluster have requeued its
// deliveries, or a client has lost its session.
func (s *Subscription) ID() string { return s.from.Current().ID.String() }

// Done returns a channel that is closed when the subscription ends: by Close or Drain, or with its broker or queue. It tells a goroutine
// that is busy with a delivery that the message may go to another consumer.
func (s *Subscription) Done() <-chan struct{} { return s.from.Done() }

// Err returns nil until Done is closed, and then the cause: ErrClosed, ErrQueueGone, ErrStorage, ErrNotLeader or ErrNoQuorum.
func (s *Subscription) Err() error { return s.from.Err() }

// SetPrefetch changes SubscribeOptions.Prefetch to 1 to MaxPrefetch, and returns when the new limit applies. A lower value requeues
// nothing: the queue delivers again once fewer are unacked. Errors: an *InvalidError, ErrClosed after Cancel or Drain, those of Err, and
// ErrUnknownOutcome if ctx ends first.
func (s *Subscription) SetPrefetch(ctx context.Context, n int) error {
	if n < 1 || n > MaxPrefetch {
		return s.from.Describe("set the prefetch", engine.Invalid("Prefetch", "%d, must be 1 to %d", n, MaxPrefetch))
	}
	for {
		c := s.from.Current()
		err := c.Resize(ctx, int32(n))
		if err == nil {
			return nil
		}
		if err := s.from.AwaitSuccessor(ctx, c, err); err != nil {
			return s.from.Describe("set the prefetch", err)
		}
	}
}

// Cancel ends the subscription as a consumer, but keeps the deliveries that Next has returned. Next returns ErrClosed, and prefetched
// messages are requeued. When Cancel returns, the queue no longer counts the subscription: another may be the active or the exclusive
// consumer, and if it was the last, a queue with AutoDelete or DeleteOnCancel is gone.
//
// Settle the remaining deliveries as usual, and then call Drain or Close. Errors are those of Drain.
func (s *Subscription) Cancel(ctx context.Context) error {
	err := s.from.Finish(ctx, backend.Consumer.Cancel)
	if err == nil {
		s.cancelled.Store(true)
	}
	return s.from.Describe("cancel", err)
}

// Drain closes the subscription gracefully. Deliveries stop, Next returns ErrClosed, and prefetched messages are requeued without a
// failure. Drain then waits until every delivery that Next has returned is settled or has missed its deadline, so do not call it from the
// goroutine that settles them.
//
// If ctx ends first, the error matches ctx.Err() and the remaining deliveries stay unacked: call Drain again, or Close to requeue them. If
// the subscription ends for another reason, the error is that of Err. During a panic, Drain is Close.
func (s *Subscription) Drain(ctx context.Context) error {
	if s.panics.crashed() { // nothing would settle the delivery that caused the panic
		return s.Close()
	}
	if err := s.from.Finish(ctx, backend.Consumer.Drain); err != nil {
		return s.from.Describe("drain", err)
	}
	return s.CloseContext(ctx)
}

// Close ends the subscription, and requeues all its unacked messages at their original positions without counting a failure. Afterwards
// nothing is delivered, and settling a delivery returns ErrUnknownDelivery. Later calls return the result of the first.
//
// During a panic, as in a deferred call, each unsettled delivery that Next has returned counts a failure and a crash; see Queue.MaxCrashes.
// The same holds after a recovered panic in a loop over All, and for Broker.Close.
func (s *Subscription) Close() error { return s.end(s.panics.crashed()) }

// CloseContext is Close with a context. If ctx ends first, or has ended already, the subscription is closed in the background, and the
// error matches ctx.Err(). A single process without Offsite.Wait does not wait for the network, and ignores ctx.
func (s *Subscription) CloseContext(ctx context.Context) error {
	if !s.b.backend.Traits().Waits {
		return s.Close()
	}
	crashed := s.panics.crashed() // Only this goroutine can see its panic.
	closed := make(chan error, 1)
	go func() { closed <- s.end(crashed) }() // ends with the session or the broker at the latest; nothing waits for it beyond ctx
	err, known := chans.Await(ctx, closed)
	if !known {
		return s.from.Describe("close", backend.Explain(s.b.backend, s.from.Queue().Name, ctx.Err()))
	}
	return err
}

func (s *Subscription) end(crashed bool) error {
	s.b.subscriptions.remove(s)
	if !crashed {
		return s.from.Close(backend.Consumer.Close)
	}
	<-s.from.Stop() // the program has not seen the prefetched messages
	return s.from.Close(backend.Consumer.CloseAsFailed)
}

// Get polls a queue for one message, without a subscription. Settle the delivery as usual; otherwise the message is requeued at its ack
// deadline or when the broker closes. Get is meant for tests and tools, because each call costs a round trip through the log.
//
// Errors: ErrNotFound; ErrEmpty if no message is ready; ErrHeldBack if the queue is paused or rate-limited (see QueueStats.HeldUntil), or
// in place of ErrEmpty while a paused message group has ready messages; an *InvalidError if the queue has SingleActiveConsumer without
// AllowGet.
func (b *Broker) Get(ctx context.Context, queue string) (*Delivery, error) {
	var d *Delivery
	c, got, err := b.backend.Get(ctx, queue)
	if err == nil {
		in := acquireArena()
		defer in.release()
		in.taken[0] = got
		err = backend.ReadPulled(b.guard.Shield(ctx), c, &in.taken[0], func() (body []byte, err error) {
			d, err = b.read(in, c, &in.taken[0])
			if err != nil {
				return nil, err
			}
			return d.Body, nil
		})
		if errors.Is(err, ErrQueueGone) {
			err = ErrNotFound // it was deleted meanwhile
		}
	}
	if err != nil {
		return nil, errorf("get from %.255q: %w", queue, backend.Explain(b.backend, queue, err))
	}
	return d, nil
}

// deliver reads the message of got into in. It returns nil without an error if the delivery has ended meanwhile, or its TTL has.
func (s *Subscription) deliver(ctx context.Context, in *arena, c *pool.Attachment, got *backend.Delivery) (*Delivery, error) {
	if err := backend.AwaitMessage(ctx, c.Consumer, got); err != nil {
		c.PutBack([]backend.Delivery{*got})
		return nil, s.from.Explain(err)
	}
	d, err := s.b.read(in, c.Consumer, got)
	if err == nil && s.auto {
		err = d.unacked.AutoAck()
	} else if err == nil && !s.amqp && got.IsStale(s.b.clock) {
		d.unacked.HandBack()
		return nil, nil
	}
	switch {
	case errors.Is(err, ErrStaleDelivery):
		return nil, nil
	case errors.Is(err, ErrUnknownDelivery):
		return nil, ErrClosed
	case err != nil:
		return nil, err
	}
	tag, ok := s.from.Show(c, d.Tag)
	if !ok {
		return nil, nil
	}
	d.Tag = tag
	return d, nil
}

// deliverAll reads the messages of got, up to the first that fails.
func (s *Subscription) deliverAll(ctx context.Context, c *pool.Attachment, got []backend.Delivery) ([]*Delivery, error) {
	batch := make([]*Delivery, 0, len(got))
	in := acquireArena()
	defer in.release()
	for i := range got {
		d, err := s.deliver(ctx, in, c, &got[i])
		if err != nil {
			c.PutBack(got[i+1:])
			return batch, err
		}
		if d != nil {
			batch = append(batch, d)
		}
	}
	return batch, nil
}

// deliverLarge is deliver for one large message. If the caller is a server, it first reserves memory for the body; see package outbound.
func (s *Subscription) deliverLarge(ctx context.Context, in *arena, c *pool.Attachment, got []backend.Delivery) (*Delivery, error) {
	ctx = s.b.guard.Shield(ctx) // a panic in ctx would leave the message unacked, with no consumer to settle it
	if err := backend.ReserveBody(ctx, c.Consumer, &got[0]); err != nil {
		c.PutBack(got)
		return nil, err
	}
	d, err := s.deliver(ctx, in, c, &got[0])
	if d != nil {
		backend.NoteBody(ctx, c.Consumer, &got[0], d.Body)
	}
	return d, err
}

// awaitDescriptors pauses after a message was requeued for lack of a file descriptor. Without that, the requeues of a whole backlog would
// fill the log, which cannot open another segment either.
func (s *Subscription) awaitDescriptors(ctx context.Context) {
	passed := make(chan struct{})
	defer s.b.clock.AfterFunc(time.Second, func() { close(passed) })()
	select {
	case <-passed:
	case <-s.Done():
	case <-ctx.Done():
	}
}

// subscriptionSet has the open subscriptions of a broker. The zero value is ready for use.
type subscriptionSet struct {
	mu       sync.Mutex // guards the fields below; leaf lock
	open     map[*Subscription]bool
	stopping bool // Shutdown has begun
}

// add reports whether s may stay open.
func (set *subscriptionSet) add(s *Subscription) bool {
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.stopping && !s.amqp {
		return false
	}
	if set.open == nil {
		set.open = map[*Subscription]bool{}
	}
	set.open[s] = true
	return true
}

func (set *subscriptionSet) remove(s *Subscription) {
	set.mu.Lock()
	defer set.mu.Unlock()
	delete(set.open, s)
}

func (set *subscriptionSet) all() []*Subscription {
	set.mu.Lock()
	defer set.mu.Unlock()
	return slices.Collect(maps.Keys(set.open))
}

// stop makes Next return ErrClosed, and returns the subscriptions whose deliveries Shutdown waits for. An AMQP client does not learn of the
// shutdown, and after a panic nothing would settle the delivery that has caused it.
func (set *subscriptionSet) stop() []*Subscription {
	set.mu.Lock()
	set.stopping = true
	set.mu.Unlock()
	stopped := slices.DeleteFunc(set.all(), func(s *Subscription) bool { return s.amqp || s.panics.crashed() })
	for _, s := range stopped {
		s.from.Stop()
	}
	return slices.DeleteFunc(stopped, func(s *Subscription) bool { return s.auto || s.from.Returned() == 0 })
}

// awaitSettled waits until the program has settled the deliveries of subscriptions that are stopped, or until ctx ends.
func awaitSettled(ctx context.Context, stopped []*Subscription) {
	for _, s := range stopped {
		_ = s.from.Finish(ctx, backend.Consumer.Drain) // Close requeues what is left
	}
}

// closeCrashed closes the subscriptions whose deliveries must count a crash, as when a deferred call in main closes the broker in a panic.
func (set *subscriptionSet) closeCrashed() {
	for _, s := range set.all() {
		if s.panics.crashed() {
			_ = s.Close() // the broker reports why it cannot close
		}
	}
}

// panicWatch tells the end of a subscription in a panic from an ordinary one. A deferred Close runs before the panic ends the process, and
// would otherwise requeue the message that caused it without a failure, at every start.
type panicWatch struct {
	before   int                      // panics on the stack of Subscribe: a program may carry on inside the deferred call that recovers
	panicked atomic.Pointer[Delivery] // for which the body of a loop over All has panicked
}

// panicking reports whether this goroutine has panicked since Subscribe.
func (w *panicWatch) panicking() bool { return guard.Panics() > w.before }

// crashed reports whether the unsettled deliveries must count a crash if the subscription ends now.
func (w *panicWatch) crashed() bool {
	d := w.panicked.Load()
	return d != nil && d.unacked.Check() == nil || w.panicking()
}
