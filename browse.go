package bourse

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// State is the stage of a message in its lifecycle.
type State uint8

const (
	StateReady   State = iota + 1 // waiting for a consumer
	StateDelayed                  // waiting for its delivery time, for the end of a backoff, or suspended
	StateUnacked                  // delivered and not yet settled
	StateDying                    // dead, and not yet moved to its dead-letter queues
)

func (s State) String() string { return model.State(s).String() }

// Browsed is a snapshot of a message in a queue.
type Browsed struct {
	Message
	Locator

	State      State
	Level      int       // current priority level; differs from Message.Priority after SetPriority or a bump
	EnqueuedAt time.Time // when it arrived in this queue
	ReadyAt    time.Time // StateDelayed: when it becomes ready
	ExpiresAt  time.Time // StateReady, StateDelayed: when its TTL expires; zero: never
	Deliveries int       // number of deliveries
	Failures   int       // number of failed deliveries
	Deaths     []Death   // dead-letter history, newest first
	// LastError is the cause of the latest failure: up to 255 bytes of the handler's error, a missed ack deadline or a lost consumer. It is
	// empty after Nack, which takes no reason. A longer error loses its middle. That of a panic ends with its function, file and line, and
	// that of a timeout with the limit, such as "(exceeded WorkOptions.Timeout of 1m0s)".
	LastError string
	Progress  Progress // see Delivery.SaveProgress
	Journal   Journal  // of a durable job, or of its dead letter
	Shard     string   // the ShardName of its shard; "" without Queue.Shards

	Holder   string    // StateUnacked: the Subscription.ID of the consumer
	Tag      uint64    // StateUnacked: Delivery.Tag at that consumer
	Deadline time.Time // StateUnacked: the ack deadline

	DiedAt time.Time // StateDying: when it died
	Reason string    // StateDying: see Death.Reason
	Note   string    // StateDying: see Death.Note

	ref engine.Ref
}

// BrowseOptions select the messages that Browse returns. The zero value selects all.
type BrowseOptions struct {
	States []State // only messages in these states; empty: all states
	Limit  int     // maximum number of messages; 0: no limit
	After  Locator // resume after this message from an earlier Browse of the queue, even if it has since moved or gone
	Since  Mark    // skip, without reading them, the messages that this Mark of the queue covers
}

// Browse iterates over the messages of a queue without consuming them, in this order:
//
//  1. Ready messages, in delivery order: highest priority level first.
//  2. Delayed messages, by ReadyAt.
//  3. Unacked messages, in no particular order.
//  4. Dying messages, in order of arrival.
//  5. The transient messages of a durable queue, in the same order of states.
//
// A sharded queue is browsed one shard at a time, each as a separate iteration. In a cluster, Browse reads the state of this node.
//
// The queue keeps running. Browse reads pages of up to 64 messages or 256 KiB, so its memory and its load on the queue do not depend on the
// backlog. Each result shows the message as it was when its page was read. Messages that arrive after the start, or are removed before they
// are read, are omitted. A message that changes state meanwhile may appear twice or not at all; all others appear once.
//
// An unreadable message is yielded without its Message and Deaths, with an error that matches ErrStorage, and the iteration continues. Any
// other error comes with nil and ends the iteration: ErrNotFound, ErrQueueGone, ErrClosed, an *InvalidError or ctx.Err().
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
				err = ctx.Err()
				r.Limit = max(0, r.Limit-1)
			}
			clear(page) // a shorter page would keep the bodies of this one alive
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// request validates the options and returns the request for the first page.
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
			return r, engine.Invalid("BrowseOptions.States", "has %d, which is not a valid State", s)
		}
		r.States |= 1 << s
	}
	switch after := opts.After; {
	case after == Locator{}:
		r.Cursor.After = model.FirstPosition(model.StateReady)
	case after.Queue != queue || after.position.State == 0:
		return r, engine.Invalid("BrowseOptions.After", "is not a Locator that Browse returned for %q", queue)
	default:
		r.Cursor = backend.Cursor{QueueID: after.id, After: after.position, Origin: after.origin}
	}
	return r, nil
}

// browsedOf converts a message from the backend. It returns an error as well if the message is unreadable.
func browsedOf(queue string, s *backend.Browsed) (*Browsed, error) {
	m := &Browsed{
		Message: *messageOf(&s.Message), Deaths: deathsOf(s.Deaths), Locator: locatorAt(queue, s.QueueID, s.Position, s.Origin),
		State: State(s.Position.State), Level: int(s.Entry.Level),
		EnqueuedAt: clock.WallTime(s.Entry.Arrived, s.Offset), ExpiresAt: clock.WallTime(s.Expires, s.Offset),
		Deliveries: int(s.Entry.Deliveries), Failures: int(s.Entry.Failures), LastError: s.Error, ref: s.Entry.Ref,
		Progress: progressOf(s.Progress), Journal: journalOf(s.Journal, s.Position, s.Offset), Shard: s.Shard,
	}
	switch at := clock.WallTime(s.At, s.Offset); m.State {
	case StateReady:
	case StateDelayed:
		m.ReadyAt = at
	case StateUnacked:
		m.Holder = s.Holder.String()
		m.Deadline = at
		m.Tag = s.Tag
	case StateDying:
		m.Reason = s.Reason.String()
		m.DiedAt = at
		m.Note = s.Note
	default: // a message that has left the queue, which Arrivals shows as it was when it was delivered
		m.State = StateUnacked
	}
	if s.Err != nil {
		return m, errorf("message %d: %w", m.Seq, s.Err)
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
	return nil, cmp.Or(unreadable, ErrNotFound) // an unreadable message may have the ID
}

// Peek returns the current state of one message without consuming it. An unreadable message is reported as by Browse. Any other error comes
// with nil: ErrNotFound, ErrQueueGone, ErrClosed or ctx.Err().
func (b *Broker) Peek(ctx context.Context, l Locator) (*Browsed, error) {
	var m *Browsed
	found, err := b.backend.Peek(ctx, l.plain())
	if err == nil {
		m, err = browsedOf(l.Queue, &found)
	}
	return m, l.describe("peek at", err)
}

// MaxArrivals is the maximum number of messages that one call of Broker.Arrivals returns.
const MaxArrivals = 256

// Arrivals lists the messages that entered a queue between two calls of Broker.Arrivals.
type Arrivals struct {
	Messages []*Browsed // in order of arrival
	Missed   uint64     // number of messages that arrived but are not listed
	Next     string     // cursor for the next call
}

// Arrivals tails a queue without consuming from it, and does not block. It returns the newest messages, at most limit (0 to MaxArrivals),
// that arrived after the cursor after, which is the Next of an earlier call. With an empty cursor it returns the latest arrivals that are
// still in the queue.
//
// For ten seconds after a call the broker records the queue's deliveries to subscriptions, for up to 100 queues. Messages that were
// consumed between two calls are therefore listed too, as StateUnacked without a Holder, except transient messages and in a cluster.
//
// Publishers and consumers never wait for the caller, so it can miss messages: those beyond limit or 64 MiB, those that are no longer
// readable, and others that have left the queue. A server returns fewer large messages while it is short of memory for them.
//
// Errors: ErrNotFound, ErrQueueGone, ErrLocked, ErrClosed, an *InvalidError or ctx.Err().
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
