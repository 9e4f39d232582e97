package bourse

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
)

// Message is what a publisher sends and what a consumer receives.
//
// The Message of a Delivery, and one that Browse or Find returned, can be published again as it is:
//
//   - Its Exchange and RoutingKey are those that its publisher gave, or for a dead letter those that brought it to
//     this queue. Use Enqueue to send it to another queue.
//   - It keeps its ID, so a queue with a Dedup may treat it as a duplicate.
//   - Its TTL starts anew, and a DeliverAt that has passed is no delay.
//   - Transient is set if it was in memory only, and the new message will be, too.
//   - Mandatory is not set. The counts and the Deaths of the first message are not carried over.
type Message struct {
	// Exchange to publish to. The default exchange, "", routes to the queue that RoutingKey names.
	Exchange   string
	RoutingKey string // at most MaxNameBytes
	// Mandatory makes an unroutable message an error, ErrUnroutable. Without it such a message is confirmed, dropped
	// and counted in Stats.Unroutable. Two cases need no Mandatory, and return ErrNotFound if the queue does not exist:
	// Broker.Enqueue, and a job of a Kind that is published to the default exchange. If such a job is Mandatory, the error
	// of publishing it matches both.
	Mandatory bool
	// ID identifies the message. It never changes, also over redelivery and dead-lettering, so consumers, and queues
	// with a Dedup, can recognise a duplicate. The broker generates one if it is empty.
	ID       string
	Priority uint8 // see Queue.Priorities
	// Transient keeps the message in memory, also in a durable queue: it is not written to the log, so it costs no sync
	// and is confirmed at once. It is lost when the broker is closed or crashes, or when another node becomes the
	// leader of its queue. If it dies it is stored durably where dead letters go.
	//
	// Consumers get transient and durable messages of a queue from one order: the higher level first, then what arrived
	// first. Options.MaxBodyBytes limits one transient message, and Options.MemoryLimit all of them together.
	//
	// The message is stored durably all the same if a feature needs all messages of the queue in one place. That is so
	// if the message has a GroupID, if the queue has MaxMessages, MaxBytes, Dedup, Inbox, Status, Fairness, Rate, Expires,
	// Shards or SingleActiveConsumer, and with PublishAtomic.
	//
	// In a delivery, and in Browsed, Transient says that the message is in memory only.
	Transient bool
	// GroupID is a key, such as a customer or a document, whose messages must not be processed at the same time. It has
	// at most MaxNameBytes; "" is no group.
	//
	// In each queue at most one message of a group is unacked (see Queue.GroupConcurrency). A group's messages are
	// delivered in the order of their arrival, whatever their priorities. A message that failed, or was released for
	// later, holds its group back until its pause is over. Once it is acked or dead the next one may go. Other groups,
	// and messages without a group, are not held back. A message with a Delay takes its place when it becomes ready,
	// and holds nothing back before that. A message that replaces another one (see Dedup) keeps the group of the first.
	//
	// Groups take turns, so that many messages of one group do not delay the others. A group waits at the priority
	// level of its first message. The next delivery is from the highest level at which anything waits, and there from
	// the group that was served longest ago. All messages without a group take turns as if they were one group. A
	// message that dies keeps its group.
	GroupID string
	// TTL is how long the message may wait in a queue, at most MaxDelay. It is counted from the arrival in that queue
	// or, for a delayed message, from when it became ready. After that the message is dead, with ReasonExpired. 0 means
	// no limit. NoWait means that the message is dead unless a consumer has room for it when it arrives.
	//
	// If Queue.TTL is set as well the shorter one counts. An unacked message does not expire; if it comes back after
	// its time is over, it expires then.
	TTL time.Duration
	// Timeout is how long a Handler of Work may run on this message before its ctx ends, at most MaxAckDeadline. It counts
	// instead of WorkOptions.Timeout, and the delivery is extended if Queue.AckDeadline is shorter. 0: it has none of its
	// own. It is stored as the header "bourse.timeout", and counts against the limits of headers.
	Timeout time.Duration
	// Delay holds the message back: it is in its queues at once, but becomes ready only after this time, at most
	// MaxDelay. Until then it counts against no prefetch, deadline or TTL. In a delivery this field is 0, and DeliverAt
	// has the time.
	Delay time.Duration
	// DeliverAt holds the message back until a time of day. A time in the past is no delay. If both are set Delay
	// counts, because a message that was delivered still has its old DeliverAt.
	DeliverAt time.Time
	Headers   map[string]any // values: string, bool, integers, floats, time.Time, []byte
	Timestamp time.Time      // set by the publisher, and not interpreted; in the years 1678 to 2261
	// Body is the payload. The broker does not change Body or Headers, and does not keep them after Publish has
	// returned or the Confirm is done.
	Body []byte
}

// plainMessages returns ms as the backend takes them, without a copy. The conversion compiles only if both types have the same fields.
func plainMessages(ms []Message) []machine.Message {
	return unsafe.Slice((*machine.Message)(unsafe.SliceData(ms)), len(ms))
}

// NoWait is a value for Message.TTL and Queue.TTL: a message is delivered when it arrives, to a consumer that has room
// then, or it expires. As Options.ScheduleWait it lets schedules run as soon as the broker is open.
const NoWait time.Duration = -1

// Confirm is the outcome of a PublishAsync, which may still be to come. Its methods may be called concurrently.
type Confirm struct {
	pub publication

	// There is no lock, and no wait can miss the outcome: a waiter stores wait and then loads done, while published
	// stores done and then loads wait, so at least one of them sees the other.
	done atomic.Bool // err is written, once
	err  error
	wait atomic.Pointer[waitRoom] // made when first asked for
}

// waitRoom is what the callers of Done and Wait wait for.
type waitRoom struct{ done chan struct{} } // closed by published

// Confirms are allocated in blocks, because one allocation for each would cost more than all other work for the
// publisher. Whoever keeps one Confirm keeps its block in memory.
const blockConfirms = 19

var confirmBlocks = sync.Pool{New: func() any { return new(confirmBlock) }}

type confirmBlock struct{ rest []Confirm }

func newConfirm() *Confirm {
	b, _ := confirmBlocks.Get().(*confirmBlock) // the pool holds nothing else
	if len(b.rest) == 0 {
		b.rest = make([]Confirm, blockConfirms)
	}
	c := &b.rest[0]
	b.rest = b.rest[1:]
	confirmBlocks.Put(b)
	return c
}

// Done returns a channel that is closed once the outcome is known.
func (c *Confirm) Done() <-chan struct{} {
	if c.done.Load() {
		return chans.Closed
	}
	w := c.wait.Load()
	if w == nil {
		if w = (&waitRoom{make(chan struct{})}); !c.wait.CompareAndSwap(nil, w) {
			w = c.wait.Load()
		}
	}
	if c.done.Load() {
		return chans.Closed
	}
	return w.done
}

// Err returns the outcome once Done is closed, and nil before. The outcome is nil if the message is stored durably in
// every queue it was routed to, or if it was dropped as unroutable (see Message.Mandatory).
func (c *Confirm) Err() error {
	if !c.done.Load() {
		return nil
	}
	return c.err
}

// Wait blocks until the outcome is known, and returns it as Err does. If ctx ends first the error matches
// ErrUnknownOutcome and ctx.Err().
func (c *Confirm) Wait(ctx context.Context) error {
	if c.done.Load() {
		return c.err
	}
	if _, known := chans.Await(ctx, c.Done()); !known {
		return errorf("wait for a confirm: %w: %w", ErrUnknownOutcome, ctx.Err())
	}
	return c.Err()
}

// published implements publisher.
func (c *Confirm) published(p *publication, err error) {
	c.err = err
	c.done.Store(true)
	if w := c.wait.Load(); w != nil {
		close(w.done)
	}
}

// waiting is the publisher of Publish: a Confirm that is used again.
type waiting struct {
	outcome chan error      // capacity 2: one from published, and errUnwatched; never closed
	watched <-chan struct{} // of the context for which errUnwatched will come; nil: none
	last    <-chan struct{} // of the context of the last calls,
	calls   uint            // and how many these were
	pub     publication
}

func (w *waiting) published(_ *publication, err error) { w.outcome <- err }

// wait is await for the outcome.
func (w *waiting) wait(ctx context.Context, b *node) (known bool, err error) {
	done := ctx.Done()
	if w.last != done {
		w.last, w.calls = done, 0
	}
	if w.calls++; w.calls%watchEvery == 0 && w.watched == nil && done != nil && b.inFlight.Loaded().Count() >= watchFrom {
		b.watch.add(w, done)
	}
	for {
		if done == nil || done == w.watched {
			err, known = <-w.outcome, true
		} else {
			err, known = chans.Await(ctx, w.outcome)
		}
		if !errors.Is(err, errUnwatched) {
			return known, err
		}
		w.watched = nil
	}
}

// contextWatch waits for the end of a context that many callers of Publish share, in their place. If each did that itself, all would take
// the lock of its channel twice for each message.
type contextWatch struct {
	mu      sync.Mutex      // guards below; leaf lock
	done    <-chan struct{} // of the context; nil: none is watched
	quit    chan struct{}   // closed when the watch of that context ends
	all     []*waiting
	asked   int // calls of add since it began
	closed  bool
	running sync.WaitGroup
}

const (
	watchFrom  = 32   // unconfirmed publishes; with fewer a context is not worth watching
	watchEvery = 4    // calls in a row with one context, after which a waiting asks for it
	watchAsked = 8192 // then a watch begins anew: that frees what the pool has dropped, and gives other contexts a turn
)

// errUnwatched tells a waiting to look at its context itself. It is sent once for each time that add has taken it.
var errUnwatched = errors.New("the context is not watched any more")

// add watches done for w, unless another context is watched.
func (c *contextWatch) add(w *waiting, done <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked++; c.asked > watchAsked {
		c.endLocked()
	}
	if c.done == nil && !c.closed {
		quit := make(chan struct{})
		c.done, c.quit = done, quit
		c.running.Go(func() { // ends with the context or the watch; close waits for it
			select {
			case <-done:
			case <-quit:
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.quit == quit {
				c.endLocked()
			}
		})
	}
	if c.done == done {
		c.all, w.watched = append(c.all, w), done
	}
}

func (c *contextWatch) endLocked() {
	if c.done != nil {
		close(c.quit)
	}
	for _, w := range c.all {
		w.outcome <- errUnwatched
	}
	c.done, c.quit, c.all, c.asked = nil, nil, nil, 0
}

func (c *contextWatch) close() {
	c.mu.Lock()
	c.closed = true
	c.endLocked()
	c.mu.Unlock()
	c.running.Wait()
}
