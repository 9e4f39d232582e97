package consumer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/jobs/suspect"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Consumer is a consumer of one queue. It implements backend.Consumer, which documents its exported methods.
type Consumer struct {
	// These are fixed. The first four repeat fields of set, whose memory the log's goroutine keeps writing to.
	env       *brokerenv.Env
	cluster   Cluster
	log       *commandlog.Log
	state     *replicastate.State
	set       *Set
	queue     model.QueueDef // as it was when the consumer attached
	id        model.ConsumerID
	listener  backend.Listener
	outer     *Consumer // for a consumer in an overlay, the consumer of the durable queue that it serves; nil otherwise
	priority  int32     // this and the next two are those of backend.AttachOptions
	credit    int32
	exclusive bool
	lease     leaseState
	gate      *suspect.Gate // of the process that gets its deliveries

	prefetch atomic.Int32 // 0 for the consumer of Get; changed under the replica lock

	acks        ackBatcher
	settlements pendingSettlements // including those of its consumer in the overlay
	prefetches  prefetchSender
	outage      outageState

	closing  sync.Once
	closeErr error // the result of the first Close

	lastBlock atomic.Uint64         // the block of the log that held the last message read, see isSequential
	epoch     atomic.Uint64         // set once, before the first delivery
	merging   invariant.Mutex       // held by MergeWith
	merged    atomic.Pointer[merge] // nil if the queue has no overlay
	paused    atomic.Bool           // Pause was called
	suspended atomic.Bool           // Suspend was last called with true
	exempt    atomic.Bool           // ExemptUnsent is on
	stopping  atomic.Bool           // Stop was called
	drained   atomic.Bool           // Drain has succeeded
	mustCheck atomic.Bool           // ackedTo, withdrawn or ended is set; until then Check needs no lock
	throttled atomic.Bool           // a recall has reduced the prefetch, see restorePrefetch
	acksDue   atomic.Int64          // an instant, see ackCanWait; 0 in a single process, at a proxy, and while the queue waits for acks
	spacedTo  atomic.Int64          // the instant at which the last message that was released with a Spacing is due again

	mu          invariant.Mutex    // guards the fields of this block
	buffer      []backend.Delivery // buffer[first:] has the deliveries that Take has not returned yet, by ascending tag
	first       int
	ackedTo     uint64                        // the highest tag that AckUpTo has settled
	withdrawn   map[uint64]backend.Withdrawal // the tags that were withdrawn after they had left the buffer; may be nil
	abandoned   backend.Abandoned[uint64]     // limits withdrawn
	recallFrom  uint64                        // deliveries from this tag on are being recalled, and are not buffered; 0: none are
	recallIsDue bool                          // that recall has yet to be proposed
	attached    bool                          // Attach has succeeded, so the listener is told when the consumer ends
	ended       error                         // why deliveries have ended; after Close it is ErrClosed
	firstErr    error                         // the first value of ended
	done        chan struct{}                 // closed when ended is set
	stopped     chan struct{}                 // closed when the queue delivers nothing more; nil if Stop was not called
	readAhead   readAhead                     // used only at a proxy
	suspect     suspectStart

	_     [64]byte // keeps the fields that Take writes and those that the log's goroutine writes on different cache lines
	inSet replicaSide
}

// replicaSide is the part of a consumer's state that the replica lock guards.
type replicaSide struct {
	staged      []backend.Delivery // delivered by the current batch of commands, and not in the buffer yet
	recallCheck model.Instant      // its time in Set.recalls, or model.Never if it is not there
	lastTag     uint64             // of the last delivery that was staged
	window      int32              // what its window adds to Set.totalPrefetch
	attach      attachState
	gone        error // replaces ErrQueueGone; nil unless the broker deletes the queue for a reason of its own
	proxy       proxyState

	newestUnsynced logapi.Ref // the highest Ref among its deliveries that were not durable; 0 if it is not in Set.unsynced
}

var (
	_ backend.Consumer   = (*Consumer)(nil)
	_ backend.BodySource = (*Consumer)(nil)
)

// newConsumer returns a consumer that is not in s yet. Its ID is 0 if the node has just lost its session.
func (s *Set) newConsumer(def model.QueueDef, opts backend.AttachOptions, listener backend.Listener) *Consumer {
	c := &Consumer{
		env: s.env, cluster: s.cluster, log: s.log, state: s.state, set: s,
		queue: def, id: s.replica.NewConsumerID(), listener: listener, gate: s.gateOf(listener),
		priority: opts.Priority, credit: opts.Credit, exclusive: opts.Exclusive,
		done: make(chan struct{}), inSet: replicaSide{recallCheck: model.Never},
		settlements: pendingSettlements{none: make(chan struct{}, 1)},
	}
	if opts.AMQP && c.id != 0 {
		c.id |= model.AMQPConsumerBit
	}
	if !opts.AMQP && opts.Prefetch > 0 { // the consumers of AMQP and of Get have no suspects
		c.gate.Probation.Begin(s.env.Clock.Own())
	}
	_, outlasts := listener.(backend.Outlasting)
	c.outage.outlasts = outlasts && c.id.OfNode() && !opts.Fences(&def)
	c.prefetch.Store(opts.Prefetch)
	if t := s.env.Tracer; t != nil && t.Traces(def.DeclaredName()) {
		var client backend.ClientStats
		if other, ok := listener.(backend.Worker); ok {
			client = other.Client()
		}
		t.Attaches(def.DeclaredName(), c.id, client)
	}
	return c
}

// Replica returns Config.Replica of the consumer's Set.
func (c *Consumer) Replica() Replica { return c.set.replica }

func (c *Consumer) Info() backend.ConsumerInfo {
	return backend.ConsumerInfo{ID: c.id, Queue: c.queue, Prefetch: c.prefetch.Load(), Leased: c.leased()}
}

func (c *Consumer) Settings() model.QueueDef { return c.set.durable.SettingsOr(c.queue) }

func (c *Consumer) AckDeadline() time.Duration {
	if def, ok := c.env.Routes.Load().QueueByID(c.queue.ID); ok {
		return def.AckDeadline
	}
	return c.queue.AckDeadline // the queue was deleted, and the consumer is about to end
}

func (c *Consumer) Epoch() uint64 { return c.epoch.Load() }

// session returns a context that ends when the lease of c's node lapses.
func (c *Consumer) session() context.Context {
	if c.outage.expelled.Load() {
		return chans.Ended
	}
	return c.cluster.SessionContext(c.id)
}

func (c *Consumer) ticket(tag uint64, slot model.SlotID) backend.Ticket {
	return backend.Ticket{Tag: tag, Slot: slot, Overlay: c.log.IsOverlay()}
}

// notify reports an event that is not about a single delivery.
func (c *Consumer) notify(e backend.Event) { c.listener.Notify(e, c.ticket(0, 0)) }
