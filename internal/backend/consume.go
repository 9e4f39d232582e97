package backend

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// Source attaches consumers to queues.
type Source interface {
	// Attach adds a consumer to a queue, or to one shard of a queue. The listener may be called before Attach returns.
	Attach(ctx context.Context, queue string, opts AttachOptions, listener Listener) (Consumer, error)

	// Get takes the next message of a queue. All calls for one queue share the consumer, so the caller must not close it.
	Get(ctx context.Context, queue string) (Consumer, Delivery, error)

	// Resolve returns the names to attach to in order to consume a whole queue: its own name, or those of its shards, ordered by their next
	// message. A node that cannot catch up with the metadata group fails, because the shards that it knows may be outdated.
	Resolve(ctx context.Context, queue string) ([]string, error)

	// AwaitQueue waits until a queue or shard has that name and an id other than other, which may be 0, and returns the id. It writes
	// nothing to a log. Attach may still report the queue as missing, if it is being deleted.
	AwaitQueue(ctx context.Context, queue string, other model.QueueID) (model.QueueID, error)

	// FindInbox returns the ids of a queue that has an inbox: n consecutive ones if it has shards.
	FindInbox(ctx context.Context, queue string) (first model.QueueID, n int, err error)

	// AckAndPublish acks a delivery of c and publishes ms in one commit, and returns when that is durable.
	AckAndPublish(ctx context.Context, c Consumer, ack AtomicAck, ms []model.Message) error

	// Traits describes how consumers depend on other processes. The answer can change while a cluster is upgraded.
	Traits() Traits
}

// Traits describes a Source.
type Traits struct {
	Waits   bool   // Attach may wait for other nodes or for a bucket indefinitely
	Resumes bool   // any node can serve a consumer, so one that ended with ErrNotLeader can attach again here
	Lapses  uint32 // how often the lease of this node has lapsed, which deletes its exclusive queues

	Replaceable bool // a broker elsewhere can ask for the bucket, which ends the consumers with ErrHandedOver
	Standby     bool // that has happened
}

// AttachOptions are the settings of a consumer.
type AttachOptions struct {
	Prefetch, Priority int32
	// Credit, unless 0, is the initial prefetch of a consumer that is controlled with SetPrefetch. Prefetch is then the upper limit.
	Credit int32
	// Exclusive makes Attach fail with ErrInUse if the queue has a consumer. Other calls of Attach then fail while this one is attached.
	Exclusive bool
	// AMQP says that the consumer serves an AMQP client. As in RabbitMQ it is served in turn, and its messages count no crashes.
	AMQP bool
}

// Fences reports whether the end of such a consumer of q tells its program that another may have taken its place, or that the queue may be
// gone. It then must end when its node's lease lapses.
func (o *AttachOptions) Fences(q *model.QueueDef) bool {
	return o.Exclusive || o.AMQP || q.SingleActiveConsumer || q.Exclusive || q.AutoDelete
}

// Outlasting is a Listener whose consumer does not end when its node's lease lapses, unless AttachOptions.Fences. Take returns nothing
// during that time, and deliveries can be settled. The consumer ends with ErrSessionLost only if the other nodes have requeued them.
type Outlasting interface {
	Listener
	OutlastOutages()
}

// Graceful is a Listener whose consumer is closed at most Grace after the event HandOver, if Grace is positive.
type Graceful interface{ Grace() time.Duration }

// GraceOf returns the Grace of a listener, or 0.
func GraceOf(l Listener) time.Duration {
	if g, ok := l.(Graceful); ok {
		return g.Grace()
	}
	return 0
}

type amqpKey struct{}

// ForAMQP returns the context for the calls of an AMQP client. With it Broker.Subscribe sets AttachOptions.AMQP, and a broker in this
// process drops a message for a missing queue. A remote one refuses that message with ErrNotFound, and the caller must drop it. The message
// cannot say where it comes from, because a Go program may forward it with all its properties.
func ForAMQP(ctx context.Context) context.Context { return context.WithValue(ctx, amqpKey{}, true) }

// IsForAMQP reports whether ctx comes from ForAMQP.
func IsForAMQP(ctx context.Context) bool { return ctx.Value(amqpKey{}) != nil }

// Consumer is attached to one queue or shard. A durable queue keeps its transient messages in an overlay, which has its own tags and its
// own prefetch. One Consumer covers both.
type Consumer interface {
	Receiver
	Settler
	PrefetchController

	// Info returns what is fixed when the consumer attaches, and its present prefetch.
	Info() ConsumerInfo
	// Settings returns the current definition of the queue, or the one in Info if the queue is gone.
	Settings() model.QueueDef
	// AckDeadline is Settings().AckDeadline as last declared. It takes no lock.
	AckDeadline() time.Duration
	// Epoch returns the fencing token of a single active consumer, and 0 until it is the active one.
	Epoch() uint64

	// Done is closed when the consumer has ended. Err then returns the reason.
	Done() <-chan struct{}
	Err() error

	// Stop ends the flow of deliveries and requeues those in the buffer. The channel is closed once the queue knows.
	Stop() <-chan struct{}
	// Cancel stops the consumer, and returns when the queue no longer counts it. Its deliveries can still be settled.
	Cancel(ctx context.Context) error
	// Resize changes the prefetch of a consumer without AttachOptions.Credit, and returns once the queue knows. n is valid.
	Resize(ctx context.Context, n int32) error
	// Drain stops the consumer and waits until it has no unacked deliveries.
	Drain(ctx context.Context) error
	// Close detaches the consumer after all accepted settlements, and requeues its deliveries without a failure. It is idempotent.
	Close() error
	// CloseAsFailed is Close for a consumer whose process has died: each of its deliveries counts a failure.
	CloseAsFailed() error
}

// Receiver is the buffer of a consumer, which the queue fills up to the prefetch. No method waits for a delivery: see Listener.Wake.
type Receiver interface {
	// Take appends up to limit deliveries to dst. The error is the reason why the consumer has ended, or ErrClosed after Stop. A consumer
	// with AttachOptions.Credit never gets an error. A limit of 0 only asks for the error.
	Take(dst []Delivery, limit int) ([]Delivery, error)
	// Peek returns the first delivery in the buffer, or else the first one of the overlay, without taking it.
	Peek() (d Delivery, ok bool)
	// Read fills m with the message of a taken delivery, allocating from in. The error is ErrStaleDelivery if the delivery has ended
	// meanwhile. After ErrUnreadable the backend has settled the delivery, and the consumer can continue.
	Read(d *Delivery, in *payload.Slab, m *model.Message) (Details, error)
	// PutBack returns deliveries that were taken but not read to the buffer.
	PutBack(ds []Delivery)
}

// Succeeds reports whether s is a kind of ack.
func (s *Settlement) Succeeds() bool {
	return s.Verdict == model.SettleAck || s.Verdict == model.SettleDone
}

// Settler settles (acks, nacks, rejects or releases) and extends the deliveries of a consumer.
type Settler interface {
	// Check returns why a delivery can no longer be settled, as far as that is known without asking the queue. An error is permanent,
	// but see Abandon.
	Check(t Ticket) error
	// Withdrawn returns why the queue has ended a delivery, if it has.
	Withdrawn(t Ticket) Withdrawal
	// Abandon says that the consumer is done with a withdrawn delivery, so that the next message of its message group need not wait.
	// Check and Withdrawn may later forget the delivery (see Abandoned), so a caller that keeps it must keep its error too.
	Abandon(t Ticket)
	// AckRemoved is Abandon for a handler that has succeeded. The flow of a cancelled step records that, with the result unless it is nil.
	AckRemoved(t Ticket, result *string)

	// Settle proposes s. If accepted is false nothing was proposed, and the delivery is unchanged. ctx is used only with s.Sync.
	Settle(ctx context.Context, s Settlement) (accepted bool, err error)
	// Ack is Settle for a plain ack. Its argument fits in registers, and a Settlement does not.
	Ack(t Ticket) error
	// AckUpTo acks all deliveries up to a Details.Tag. With 0 it only returns the error of a consumer that has ended.
	AckUpTo(tag uint64) error
	// Requeue releases a delivery that no handler has started. The channel is closed when the queue has answered.
	// A withdrawn delivery may then be forgotten, as after Abandon.
	Requeue(t Ticket) <-chan struct{}

	// Extend moves the ack deadline of a delivery to by from now, and returns the new deadline without waiting for the commit.
	Extend(t Ticket, by time.Duration) (model.Instant, error)
	// ExtendWaiting extends the deliveries in the buffer whose deadline is not after limit.
	ExtendWaiting(by time.Duration, limit model.Instant)

	// SaveProgress replaces the progress of a delivery's message by p, which is valid, and returns when that is durable.
	SaveProgress(ctx context.Context, t Ticket, p model.Progress) error
	// Progress returns the progress of a delivery's message. The error is ErrStaleDelivery if the delivery is over.
	Progress(ctx context.Context, t Ticket) (model.Progress, error)

	// OpenJournal returns the journal of a delivery's message, all of which is durable. It precedes the first Record for the delivery. The
	// error is ErrStaleDelivery if the delivery is over.
	OpenJournal(ctx context.Context, t Ticket) (model.OpenedJournal, error)
	// JournalValue returns the value of a handle in that journal. OpenJournal and Record return handles above model.MaxValueBytes.
	JournalValue(ctx context.Context, t Ticket, handle string) (string, error)
	// Record writes to that journal, and returns the entry with the name of w, without its time, when that is durable. See also
	// EntryKind.EndsDelivery. w has passed CheckJournalWrite, and may be repeated. A limit is reported as an *InvalidError.
	Record(ctx context.Context, t Ticket, w model.JournalWrite) (model.JournalEntry, error)

	// Seen reports whether the inbox of the queue has a message ID.
	Seen(id string) (bool, error)
}

// PrefetchController is what a pool of handlers needs to decide which queue delivers next.
type PrefetchController interface {
	// SetPrefetch changes the prefetch of a consumer with AttachOptions.Credit, in order with its settlements. ctx bounds the wait for room
	// in the log. A failure is reported as PrefetchUnknown, after which the caller must call again with resend.
	//
	// window, unless 0, is a second limit on the unacked deliveries. Between the two limits the queue delivers only messages that may wait
	// for a handler, see Delivery.CanWait. The window is ignored until a Probe of any consumer has succeeded.
	SetPrefetch(ctx context.Context, overlay bool, n, window int32, resend bool)
	// Probe sends a no-op command by the same path as a settlement, and waits for the answer.
	Probe(ctx context.Context, overlay bool) error
	// Suspend suspends or resumes deliveries to a consumer without AttachOptions.Credit, and returns once the queue knows.
	Suspend(suspend bool) error
	// RequeueBuffered requeues the deliveries in the buffer, except those of the overlay.
	RequeueBuffered()
	// ExemptUnsent is for a consumer that passes its deliveries on to a client. While it is on, those that it requeues from its buffer are
	// model.Unsent. After Suspend, RequeueBuffered then also covers the overlay, and the deliveries that are on their way to the buffer.
	ExemptUnsent(on bool)

	// Backlog describes what the queue or its overlay could deliver now. ok is false if the queue is gone.
	Backlog(overlay bool) (b Backlog, ok bool)
	// Ended filters held, in place, to the tickets that the queue no longer counts as unacked. All must have the same Overlay.
	Ended(held []Ticket) []Ticket
	// Peers returns the number of consumers of the queue, and whether another one has room for a delivery.
	Peers() (n int, room bool)

	// CatchUp returns once the queue has delivered what the settlements so far have made room for.
	CatchUp()
	// AwaitSteps returns when the queue has finished the long commands that hold up its deliveries.
	AwaitSteps()
}

// ConsumerInfo is what is fixed when a consumer attaches.
type ConsumerInfo struct {
	ID       model.ConsumerID
	Queue    model.QueueDef
	Prefetch int32 // 0 for the consumer of Get
	Leased   bool  // see Leaser.AttachLeased
}

// Ticket identifies a delivery of one consumer.
type Ticket struct {
	Tag     uint64
	Slot    model.SlotID
	Overlay bool // it is in the overlay of the queue
}

// Delivery is a delivery without its message. It is copied several times for each message, so it must stay small.
type Delivery struct {
	Ticket
	Ref        logapi.Ref // with Size and Part, where the backend stores the message
	Deadline   model.Instant
	Recall     model.Instant // when it is requeued if it is still buffered; model.Never if it was taken and put back
	Arrived    model.Instant
	StaleAt    model.Instant // when its TTL ends, so that it should be handed back instead of started; 0: never
	Size       uint32
	Deliveries uint32
	Failures   uint32
	Part       uint8
	Level      uint8
	CanWait    bool  // the consumer has a window, and the message is not on its last attempt
	Crashes    uint8 // of a suspect that waits in the buffer for its start; 0 once it can be taken
	NearLimit  bool  // that suspect has few attempts left
}

// Before reports whether a single queue would deliver d before other.
func (d *Delivery) Before(other *Delivery) bool {
	return d.Level > other.Level || d.Level == other.Level && d.Arrived < other.Arrived
}

// IsStale reports whether the TTL of d has ended while it was prefetched. It reads the clock only for a message with a TTL.
func (d *Delivery) IsStale(c *clock.Keeper) bool { return d.StaleAt != 0 && d.StaleAt <= c.Now() }

// Details is what Read returns besides the message.
type Details struct {
	Queue  string // the declared name, also for a shard
	Tag    uint64 // the tag that users see, which counts the deliveries of the queue and of its overlay together
	Deaths []model.Death
}

// Settlement is an ack, nack, reject or release of a delivery. Clients send it to servers, so the names of its fields must not change.
type Settlement struct {
	Ticket
	Verdict model.SettleKind // ack, nack, reject or release
	Pause   time.Duration    // the delay before the next delivery; in a nack, -1 selects the configured backoff
	// Spacing, unless 0, lengthens Pause so that the messages which this consumer releases with a Spacing are due at least that far apart.
	Spacing time.Duration
	Note    string  // for SettleDone the message ID
	Result  *string // nil: none
	Sync    bool    // wait until the settlement is durable

	Ran     time.Duration // see model.Settle, like Failure
	Failure string
}

// AtomicAck is the ack of an AckAndPublish. The backend uses MessageID and DiedIn to recognize the message if it is published again.
type AtomicAck struct {
	Ticket
	Result    string
	MessageID string
	DiedIn    []string // the queues that have dead-lettered it
}

// Withdrawal says why a queue has withdrawn a delivery. To withdraw is to end an unacked delivery before its consumer has settled it, and
// to tell that consumer: the ack deadline has passed, or Cancel or Abort has removed the message.
type Withdrawal byte

// The values of Withdrawal.
const (
	NotWithdrawn Withdrawal = iota
	ByDeadline
	ByCancel
	ByAbort
)

// Removed reports whether the message is gone, so that no other consumer gets it.
func (w Withdrawal) Removed() bool { return w >= ByCancel }

// Backlog is the state of a queue, or of its overlay, as one consumer sees it.
type Backlog struct {
	Deliverable int  // messages that it would deliver if there were room
	Buffered    int  // deliveries in the buffer of the consumer
	Unacked     int  // all deliveries of the consumer
	Grouped     bool // nothing is deliverable, and messages wait only for their message groups
	NoWait      bool // messages are dead-lettered unless they are delivered at once

	// Unsynced says that some of the deliverable messages may still wait for their fsync, and NextUnsynced that the next one does. A handler
	// that is given such a message waits with it.
	Unsynced, NextUnsynced bool

	Next Delivery // Level and Arrived of the next message; set only if the consumer has an overlay
}

// Listener receives the events of a consumer. Its methods run on the backend's goroutines, mostly under its locks. They must not block or
// call the Consumer, except that on Answered they may call Backlog, and on Discarding SetPrefetch.
type Listener interface {
	// Wake says that Take may have something to return, or that Epoch has changed.
	Wake()
	// Ended says that the consumer has ended other than by its Close. It comes before the messages can go to other consumers.
	Ended(err error)
	// Notify reports any other event. If that is not about a single delivery, only t.Overlay is set.
	Notify(e Event, t Ticket)
}

// Event is something that has happened to a consumer.
type Event byte

// The values of Event.
const (
	Aborted         Event = iota // the message of a delivery that was taken has been aborted
	NotExtended                  // an accepted extension failed, or came after the deadline
	NotSettled                   // an accepted settlement or a Requeue failed, so the delivery is still unacked
	Discarding                   // Read is about to settle a delivery whose message cannot be read
	Withdrew                     // the queue has ended a delivery that had left the buffer; Withdrawn says why
	Answered                     // the queue has applied a settlement or a prefetch
	PrefetchUnknown              // the queue's prefetch may differ from the last one that was set
	OverlayAttached              // the consumer has an overlay from now on; it comes before the first delivery from there
	Lost                         // a delivery that was taken has ended with its server, so its handler must stop; it follows Withdrew
	HandOver                     // the consumer gets no more deliveries, and will end with ErrHandedOver; see Graceful
)

// Signal is a Listener that only wakes a goroutine. It needs a capacity of 1, or may be nil.
type Signal chan struct{}

func (s Signal) Wake() { chans.Notify(s) }

func (Signal) Ended(error) {}

func (Signal) Notify(Event, Ticket) {}
