package bourse

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// State says where a message is on its way through the queue.
type State uint8

const (
	StateReady   State = iota + 1 // waits for a consumer
	StateDelayed                  // waits for a time
	StateUnacked                  // is with a consumer that has not settled it yet
	StateDying                    // is on the way to its dead-letter queues
)

func (s State) String() string { return machine.State(s).String() }

// Browsed is a message as Browse found it in a queue.
type Browsed struct {
	Message
	Locator

	State      State
	Level      int       // priority level at which it waits; after SetPriority or a bump not that of Message.Priority
	EnqueuedAt time.Time // when it arrived in this queue
	ReadyAt    time.Time // StateDelayed: when it is ready
	ExpiresAt  time.Time // StateReady, StateDelayed: when its TTL ends; zero: never
	Deliveries int       // times it was delivered
	Failures   int       // deliveries that failed
	Deaths     []Death   // its history of deaths, newest first
	// LastError says why the latest of its Failures happened: the first 255 bytes of the handler's error, a missed deadline, or a lost
	// consumer. It is empty after a Nack, which gives no reason.
	LastError string

	Holder   string    // StateUnacked: the consumer that has it, see Subscription.ID
	Tag      uint64    // StateUnacked: Delivery.Tag at that consumer
	Deadline time.Time // StateUnacked: when the delivery must be settled

	DiedAt time.Time // StateDying, as are Reason and Note
	Reason string    // such as ReasonRejected
	Note   string    // the consumer's reason, see Death.Note

	ref Ref
}

// BrowseOptions say which messages Browse returns. The zero value is all.
type BrowseOptions struct {
	States []State // only messages in these states; empty: in any
	Limit  int     // maximum number of messages; 0: no limit
	// After continues behind the last message of an earlier Browse of the same queue, wherever that message is now.
	After Locator
	// Since leaves out the messages that had arrived at a Mark of the same queue, and does not read them.
	Since Mark
}

// Browse iterates over the messages of queue and takes none. The order is:
//
//  1. Ready messages, as they will be delivered: by level, highest first.
//  2. Delayed messages, by ReadyAt.
//  3. Unacked messages, in no particular order.
//  4. Dying messages, by arrival.
//  5. Transient messages of a durable queue, in the same order of states.
//
// A queue with Shards is browsed shard after shard, each in that order and from when its turn comes.
//
// The queue goes on working meanwhile. Browse reads a page of up to 64 messages at a time, which ends early at 256 KiB, so
// neither its memory nor its cost for the queue depends on the number of messages. A result shows its message as it was
// when its page was read. Messages that arrive after the start, or can no longer be read because they are gone, are left
// out. A message that changes its state during the iteration may come twice or not at all; all others come once.
//
// A message that cannot be read comes with an error that matches ErrStorage, without its Message and Deaths, and the
// iteration goes on. Any other error comes with nil and ends it: ErrNotFound, ErrQueueGone, ErrClosed, an
// *InvalidError, ctx.Err(). With an Engine of several nodes Browse shows what this node knows.
func (b *Broker) Browse(ctx context.Context, queue string, opts BrowseOptions) iter.Seq2[*Browsed, error] {
	return func(yield func(*Browsed, error) bool) {
		for m, err := range b.browse(ctx, queue, opts) {
			if err != nil {
				err = errorf("browse %.255q: %w", queue, err)
			}
			if !yield(m, err) {
				return
			}
		}
	}
}

// browse is Browse without the name of the call in its errors.
func (b *Broker) browse(ctx context.Context, queue string, opts BrowseOptions) iter.Seq2[*Browsed, error] {
	return func(yield func(*Browsed, error) bool) {
		r, err := opts.request(queue)
		var page []backend.Browsed
		for err == nil && !r.Cursor.Done {
			page, r.Cursor, err = b.backend.Browse(ctx, r, page[:0])
			for i := 0; i < len(page) && err == nil; i++ {
				if !yield(browsedOf(queue, &page[i])) || r.Limit == 1 {
					return
				}
				r.Limit, err = max(0, r.Limit-1), ctx.Err()
			}
			clear(page) // a shorter page would keep the bodies of this one alive
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// request checks the options, and returns the request for the first page.
func (opts BrowseOptions) request(queue string) (backend.BrowseRequest, error) {
	r := backend.BrowseRequest{Queue: queue, States: 255, Since: backend.Mark(opts.Since), Limit: opts.Limit}
	if opts.Limit < 0 {
		return r, engine.Invalid("BrowseOptions.Limit", "is %d, which is negative", opts.Limit)
	}
	if len(opts.States) > 0 {
		r.States = 0
	}
	for _, s := range opts.States {
		if s < StateReady || s > StateDying {
			return r, engine.Invalid("BrowseOptions.States", "has %d, which is no state", s)
		}
		r.States |= 1 << s
	}
	switch after := opts.After; {
	case after == Locator{}:
		r.Cursor.After = machine.FirstPosition(machine.StateReady)
	case after.Queue != queue || after.position.State == 0:
		return r, engine.Invalid("BrowseOptions.After", "is not of a message that Browse has given of %q", queue)
	default:
		r.Cursor = backend.Cursor{QueueID: after.id, After: after.position}
	}
	return r, nil
}

// browsedOf converts a message of the backend. The error says that it is unreadable.
func browsedOf(queue string, s *backend.Browsed) (*Browsed, error) {
	m := &Browsed{
		Message: Message(s.Message), Deaths: deathsOf(s.Deaths), Locator: locatorAt(queue, s.QueueID, s.Position),
		State: State(s.Position.State), Level: int(s.Entry.Level),
		EnqueuedAt: machine.WallTime(s.Entry.Arrived, s.Offset), ExpiresAt: machine.WallTime(s.Expires, s.Offset),
		Deliveries: int(s.Entry.Deliveries), Failures: int(s.Entry.Failures), LastError: s.Error, ref: s.Entry.Ref,
	}
	switch at := machine.WallTime(s.At, s.Offset); m.State {
	case StateReady:
	case StateDelayed:
		m.ReadyAt = at
	case StateUnacked:
		m.Deadline, m.Holder, m.Tag = at, s.Holder.String(), s.Tag
	case StateDying:
		m.DiedAt, m.Reason, m.Note = at, s.Reason.String(), s.Note
	default: // Arrivals shows it as it was at its delivery
		m.State = StateUnacked
	}
	if s.Err != nil {
		return m, errorf("message %d: %w", m.Seq, s.Err)
	}
	return m, nil
}

// Find returns the message of queue with that Message.ID, in any state. If there are several it returns the first in
// the order of Browse, and if there is none ErrNotFound. There is no index of ids: Find reads the messages of the queue
// one by one.
func (b *Broker) Find(ctx context.Context, queue, id string) (*Browsed, error) {
	m, err := b.search(ctx, queue, id, BrowseOptions{})
	if err != nil {
		return nil, errorf("find %.255q in %.255q: %w", id, queue, err)
	}
	return m, nil
}

// search is Find among the messages that Browse returns with opts.
func (b *Broker) search(ctx context.Context, queue, id string, opts BrowseOptions) (*Browsed, error) {
	var unreadable error
	for m, err := range b.browse(ctx, queue, opts) {
		switch {
		case m == nil:
			return nil, err
		case err != nil:
			unreadable = err
		case m.ID == id:
			return m, nil
		}
	}
	return nil, cmp.Or(unreadable, ErrNotFound) // an unreadable message may be the one
}

// Peek returns one message as it is now, in any state, and does not take it. If the message cannot be read the result
// is that of Browse. Any other error comes with nil: ErrNotFound, ErrQueueGone, ErrClosed, ctx.Err().
func (b *Broker) Peek(ctx context.Context, l Locator) (*Browsed, error) {
	var m *Browsed
	found, err := b.backend.Peek(ctx, l.plain())
	if err == nil {
		m, err = browsedOf(l.Queue, &found)
	}
	return m, l.describe("peek at", err)
}

// MaxArrivals is the most messages that one call of Broker.Arrivals returns.
const MaxArrivals = 256

// Arrivals are the messages that have come into a queue between two calls of Broker.Arrivals.
type Arrivals struct {
	Messages []*Browsed // by arrival
	Missed   uint64     // messages that arrived too, and are not among them
	Next     string     // for the next call
}

// Arrivals follows a queue and takes no message. It returns at once, with the newest messages that have arrived since the call
// whose Next is after, at most limit of them. With an empty after it returns those of the last arrivals that are still there.
//
// For ten seconds after a call the broker notes what the queue delivers to subscriptions, for up to 100 queues. So a message
// that a consumer has finished meanwhile is returned too, as StateUnacked and without a Holder. That is not so for transient
// messages, nor in a cluster.
//
// No publisher or consumer waits for the caller, so messages can be missed: those beyond limit, which is 0 to MaxArrivals,
// those beyond 64 MiB, those that cannot be read any more, and others that have left the queue.
//
// Errors: ErrNotFound, ErrQueueGone, ErrLocked, ErrClosed, an *InvalidError, ctx.Err().
func (b *Broker) Arrivals(ctx context.Context, queue, after string, limit int) (Arrivals, error) {
	var found backend.Arrivals
	var err error
	if limit < 0 || limit > MaxArrivals {
		err = engine.Invalid("limit", "is %d, want 0 to %d", limit, MaxArrivals)
	} else {
		found, err = b.backend.Arrivals(ctx, queue, after, limit)
	}
	if err != nil {
		return Arrivals{}, errorf("arrivals of %.255q: %w", queue, err)
	}
	a := Arrivals{Missed: found.Missed, Next: found.Next}
	for i := range found.Messages {
		m, _ := browsedOf(queue, &found.Messages[i]) // unreadable ones count as missed
		a.Messages = append(a.Messages, m)
	}
	return a, nil
}
