package replica

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Consumer is a consumer of one queue in this replica. It implements backend.Consumer.
type Consumer struct {
	env      *Env     // fixed after Attach, as is this whole block
	Replica  *Replica // of its queue
	queue    model.QueueDef
	id       model.ConsumerID
	listener backend.Listener
	outer    *Consumer // for a consumer in an overlay, the consumer of the durable queue that it serves; else nil
	// priority is 0 for the consumer of Get. credit and exclusive are those of AttachOptions.
	priority, credit int32
	exclusive        bool

	prefetch atomic.Int32 // 0 for the consumer of Get; changed under Replica.mu

	acks        acks        // not written yet
	settlements settlements // on their way into the log, including those of the overlay
	prefetches  prefetches

	once sync.Once // of Close
	err  error     // the result of the first Close

	region  atomic.Uint64         // the block of the log that held the last message read
	epoch   atomic.Uint64         // set once, before the first delivery
	merging invariant.Mutex       // held by MergeWith
	merged  atomic.Pointer[merge] // nil: the queue has no overlay
	halted  atomic.Bool           // by Pause
	aside   atomic.Bool           // by StandAside
	ending  atomic.Bool           // by Stop
	drained atomic.Bool           // by Drain
	marked  atomic.Bool           // ackedTo, stale or ended is set; until then Check needs no lock
	cut     atomic.Bool           // its prefetch was reduced, see regain
	acksDue atomic.Int64          // an instant, see ackCanWait; 0 in a single process, at a guest, and while something waits for its acks
	spaced  atomic.Int64          // an instant: when the last message that was released with a Spacing is due again

	mu       invariant.Mutex    // guards this block; never held around a proposal
	buffer   []backend.Delivery // deliveries that Next has not taken, by tag: buffer[first:]
	first    int
	ackedTo  uint64                        // highest tag that AckUpTo has settled
	stale    map[uint64]backend.Withdrawal // tags that were withdrawn after they had left buffer; nil until there is one
	leaving  uint64                        // deliveries from this tag on are being recalled, and are not buffered; 0: none
	attached bool                          // Attach has succeeded, so the listener is told of the end
	ended    error                         // why deliveries have ended; after Close it is ErrClosed
	why      error                         // the first value of ended
	done     chan struct{}                 // closed when ended is set
	stopped  chan struct{}                 // closed when the queue sends nothing more; nil: Stop was not called

	_        [64]byte           // keeps the fields of Next on another cache line
	incoming []backend.Delivery // guarded by Replica.mu: delivered in this Apply and not in buffer yet; see Replica.touched
	alarm    model.Instant      // guarded by Replica.mu: its time in Replica.alarms; model.Never: it is not there
	lastTag  uint64             // guarded by Replica.mu: of the last delivery that was sent
	visitor  visitor
	arrival  arrival // guarded by Replica.mu
}

// makeConsumer returns a consumer that is not registered yet. Its id is 0 if the node has just lost its session.
func (r *Replica) makeConsumer(def model.QueueDef, opts backend.AttachOptions, listener backend.Listener) *Consumer {
	c := &Consumer{
		env: r.env, Replica: r, queue: def, id: r.env.Mode.NewConsumer(r), listener: listener,
		priority: opts.Priority, credit: opts.Credit, exclusive: opts.Exclusive,
		done: make(chan struct{}), alarm: model.Never, settlements: settlements{none: make(chan struct{}, 1)},
	}
	c.prefetch.Store(opts.Prefetch)
	return c
}

func (c *Consumer) Info() backend.ConsumerInfo {
	return backend.ConsumerInfo{ID: c.id, Queue: c.queue, Prefetch: c.prefetch.Load()}
}

func (c *Consumer) Settings() model.QueueDef {
	return cmp.Or(c.Replica.Base, c.Replica).SettingsOr(c.queue)
}

func (c *Consumer) AckDeadline() time.Duration {
	if def, ok := c.env.Routes.Load().QueueByID(c.queue.ID); ok {
		return def.AckDeadline
	}
	return c.queue.AckDeadline // the queue was deleted, and the consumer ends
}

func (c *Consumer) Epoch() uint64 { return c.epoch.Load() }

func (c *Consumer) ticket(tag uint64, slot model.SlotID) backend.Ticket {
	return backend.Ticket{Tag: tag, Slot: slot, Overlay: c.Replica.Base != nil}
}

// notify reports an event that is not about a single delivery.
func (c *Consumer) notify(e backend.Event) { c.listener.Notify(e, c.ticket(0, 0)) }

// attachment is the durability of attaching and detaching a consumer. With a single active consumer these commands are fsynced. A full disk
// still admits them, because consumers free space.
func attachment(d *model.QueueDef) Durability {
	if d.SingleActiveConsumer {
		return Freeing
	}
	return Lazily
}

// Attach registers a consumer here before it proposes the command, because deliveries may come before the answer.
func (r *Replica) Attach(ctx context.Context, def model.QueueDef, opts backend.AttachOptions, to backend.Listener) (*Consumer, error) {
	if err := r.env.Mode.UnlessDegraded(ctx, r.Serves); errors.Is(err, engine.ErrQueueGone) {
		return nil, engine.ErrNotFound
	} else if err != nil {
		return nil, err
	}
	c := r.makeConsumer(def, opts, to)
	if c.id == 0 {
		return nil, backend.ErrCutOff
	}
	c.arrival = attaching
	r.register(c)
	r.paceFor(opts.Prefetch)
	answer, pending, err := r.callUnlessStopped(ctx, attachment(&def), c.attachCommand().AppendTo)
	if pending != nil {
		c.attachLater(pending)
		return c, nil
	}
	for err == nil && answer.Code == machine.AnswerLater { // a DeleteIf is under way
		err = r.AwaitUnsealed(ctx, def.ID)
		if err == nil {
			answer, err = r.Call(ctx, attachment(&def), c.attachCommand().AppendTo)
		}
	}
	if err == nil {
		switch answer.Code {
		case machine.AnswerOK:
			c.arrive()
			r.Finish(ctx, def.ID)
			if r.env.Mode.Lifetime(c.id).Err() != nil { // the session ended meanwhile
				r.unregister(c)
				return nil, backend.ErrCutOff
			}
			c.announce()
			return c, nil
		case machine.AnswerGone:
			err = engine.ErrNotFound
		case machine.AnswerHeld:
			err = errtext.Errorf("%w: it has another consumer, and one of the two is exclusive", engine.ErrInUse)
		case machine.AnswerTooMany:
			err = errtext.Errorf("%w consumers, limit %d", engine.ErrTooMany, machine.MaxConsumers)
		default:
			err = engine.ErrClosed
		}
	}
	if errors.Is(err, engine.ErrUnknownOutcome) && !r.gone.Load() {
		// The command may still be applied, so a detach has to follow it.
		go func() { _ = c.Close() }()
		return nil, err
	}
	r.unregister(c)
	err = r.OrGone(err)
	if errors.Is(err, engine.ErrQueueGone) || r.gone.Load() {
		err = engine.ErrNotFound
	}
	return nil, err
}

func (c *Consumer) attachCommand() machine.Attach {
	return machine.Attach{
		Queue: c.queue.ID, Consumer: c.id, Prefetch: cmp.Or(c.credit, c.prefetch.Load()), Priority: c.priority, Exclusive: c.exclusive,
	}
}

// announce lets the listener hear of the end of c. It must not hear of a consumer whose attach failed, because the node may retry with the
// same listener.
func (c *Consumer) announce() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attached = true
	if c.ended != nil {
		c.listener.Ended(c.ended)
	}
}

func (r *Replica) register(c *Consumer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closing {
		r.endLocked(c, r.session.err)
		return
	}
	r.consumers[c.id] = c
	r.consumed = true
	r.prefetch += int(c.prefetch.Load())
}

// Subscriptions returns the consumers of a queue, without those that Get uses.
func (r *Replica) Subscriptions(id model.QueueID) (all []*Consumer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.consumers {
		if c.queue.ID == id && c.prefetch.Load() > 0 {
			all = append(all, c)
		}
	}
	return all
}
