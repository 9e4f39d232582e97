package bourse

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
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

// Locator identifies one message of a queue. Browse returns it. It stays valid when the message changes its state, and
// never identifies another message. A Locator that is made from Queue and Seq alone works too, but each use searches
// the messages of the queue. In a queue with Shards each shard numbers its own messages, so such a Locator needs the
// ShardName.
type Locator struct {
	Queue string
	Seq   uint64 // number of the message in the queue, by arrival; from 1, and for transient messages from 1<<62 + 1

	id       queueID          // of the queue that had the name at that time; 0: not known
	position machine.Position // where the message was seen
}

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

	ref  Ref
	size uint32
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
// The queue goes on working meanwhile. Browse looks at 64 messages at a time and then reads their bodies from the log
// one by one, so its cost for the queue does not depend on the number of messages. A result shows its message as it was
// when Browse looked. Messages that arrive after the start, or can no longer be read because they are gone, are left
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

func (b *Broker) browse(ctx context.Context, queue string, opts BrowseOptions) iter.Seq2[*Browsed, error] {
	return func(yield func(*Browsed, error) bool) {
		w, err := b.lookOver(ctx, queue, opts)
		left := opts.Limit
		for err == nil {
			if w.after.State > machine.StateDying && !w.moveOn() {
				var more bool
				if more, err = w.nextPartition(ctx); !more {
					break
				}
			}
			if err = ctx.Err(); err == nil {
				err = w.look()
			}
			for i := range w.page {
				if err != nil {
					break
				}
				m, failed := w.read(&w.page[i])
				if m == nil {
					continue
				}
				if !yield(m, failed) {
					return
				}
				if left--; left == 0 {
					return
				}
				err = ctx.Err()
			}
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// browsing is the state of a Browse.
type browsing struct {
	b      *Broker
	shard  *shard
	queue  machine.QueueDef
	states uint8
	after  machine.Position
	since  Mark
	end    uint64 // seq of the first message that arrived too late; 0: not known yet
	page   []machine.Item
	wall   instant // Clock.Offset of the machine when page was read
}

func (b *Broker) lookOver(ctx context.Context, queue string, opts BrowseOptions) (*browsing, error) {
	w := &browsing{b: b, states: 255, since: opts.Since, after: machine.FirstPosition(machine.StateReady)}
	if opts.Limit < 0 {
		return nil, engine.Invalid("BrowseOptions.Limit", "is %d, which is negative", opts.Limit)
	}
	if len(opts.States) > 0 {
		w.states = 0
	}
	for _, s := range opts.States {
		if s < StateReady || s > StateDying {
			return nil, engine.Invalid("BrowseOptions.States", "has %d, which is no state", s)
		}
		w.states |= 1 << s
	}
	if opts.After != (Locator{}) {
		if opts.After.Queue != queue || opts.After.position.State == 0 {
			return nil, engine.Invalid("BrowseOptions.After", "is not of a message that Browse has given of %q", queue)
		}
		w.after = opts.After.position
	}
	var err error
	w.queue, w.shard, err = b.findMessage(ctx, Locator{Queue: queue, id: opts.After.id, Seq: opts.After.Seq})
	if whole := wholeIn(err); whole != nil {
		w.queue, w.shard, err = b.findMessage(ctx, Locator{Queue: queue, id: whole.First})
	}
	if errors.Is(err, errNoTransientPart) {
		w.after.State, err = machine.StateDying+1, nil // all messages after it are gone
	}
	return w, err
}

// errNoTransientPart means that a message is gone because its queue has no transient part any more.
var errNoTransientPart = errorf("transient: %w", ErrNotFound)

// findMessage returns the queue of a message and the shard that holds it.
func (b *Broker) findMessage(ctx context.Context, l Locator) (machine.QueueDef, *shard, error) {
	def, shard, err := b.findCurrent(ctx, l.Queue, l.id)
	if err == nil {
		err = shard.current(ctx)
	}
	if err == nil && l.Seq > transientSeq {
		if shard = b.placement.transientPart(def.ID); shard == nil {
			err = errNoTransientPart
		}
	}
	return def, shard, err
}

// moveOn continues in the transient part of the queue. It returns false if there is none, or if Browse has been there.
func (w *browsing) moveOn() bool {
	transient := w.b.placement.transientPart(w.queue.ID)
	if transient == nil || w.shard == transient || w.shard.base != nil {
		return false
	}
	w.shard, w.after, w.end = transient, machine.FirstPosition(machine.StateReady), 0
	return true
}

// find returns a queue by name, and its shard. If id is not 0 the queue must be the one with that id, and not a later
// one of the same name. For the name of a whole id says which partition; without one the error is a wholeError.
func (b *Broker) find(ctx context.Context, queue string, id queueID) (machine.QueueDef, *shard, error) {
	err := b.open()
	if err == nil && b.members.waits() {
		err = b.members.enter(b.shield(ctx))
	}
	if err != nil {
		return machine.QueueDef{}, nil, err
	}
	def, shard, err := b.known(queue, id)
	if err != nil && b.placement.lags() {
		if err := b.placement.current(ctx); err != nil {
			return machine.QueueDef{}, nil, err
		}
		def, shard, err = b.known(queue, id)
	}
	switch {
	case id != 0 && def.ID != id:
		return machine.QueueDef{}, nil, ErrQueueGone
	case err != nil:
		return machine.QueueDef{}, nil, err
	}
	return def, shard, nil
}

// findCurrent is find for calls that would not notice that another node has replaced the queue. It costs a round trip in a cluster.
func (b *Broker) findCurrent(ctx context.Context, queue string, id queueID) (machine.QueueDef, *shard, error) {
	err := b.open()
	if err == nil && (b.members.waits() || b.members.shared.Load()) {
		err = b.placement.current(ctx)
	}
	if err != nil {
		return machine.QueueDef{}, nil, err
	}
	return b.find(ctx, queue, id)
}

// current returns when this replica has all that was confirmed before the call, at whichever node.
func (s *shard) current(ctx context.Context) error {
	if f, ok := s.log.(engine.Follower); ok && s.b.members.shared.Load() {
		return s.orGone(s.b.members.unlessDegraded(s.b.shield(ctx), f.CatchUp))
	}
	return nil
}

// known is find by what this broker knows now. A queue without a shard is being deleted.
func (b *Broker) known(queue string, id queueID) (machine.QueueDef, *shard, error) {
	def, err := b.queue(queue)
	if err != nil {
		if w := wholeIn(err); w != nil && w.Has(id) {
			return b.partition(queue, id)
		}
		return def, nil, err
	}
	s := b.placement.of(def.ID)
	if s == nil {
		return machine.QueueDef{}, nil, ErrNotFound
	}
	return def, s, nil
}

// replaced is called when a queue turns out to be deleted. It reports whether there is another one of that name by now, of
// which this node of a cluster may not have heard, and puts that in place of the other.
func (b *Broker) replaced(ctx context.Context, def *machine.QueueDef, s **shard) bool {
	if !b.placement.lags() || b.placement.current(ctx) != nil {
		return false
	}
	now, its, err := b.find(ctx, def.Name, 0)
	if err != nil || now.ID == def.ID {
		return false
	}
	*def, *s = now, its
	return true
}

// look reads the next page.
func (w *browsing) look() error {
	if err := w.b.open(); err != nil {
		return err
	}
	s := w.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.m.Queues[w.queue.ID]
	if q == nil {
		return ErrQueueGone
	}
	if w.end == 0 {
		w.end = q.NextSeq
	}
	w.wall = s.m.Offset
	since := w.since.of(w.queue.ID).among(w.end)
	w.page, w.after = q.Look(w.after.SkipTo(since), w.states, machine.BrowsePage, w.page[:0])
	w.page = slices.DeleteFunc(w.page, func(s machine.Item) bool { return s.Entry.Seq >= w.end || s.Position.Number() <= since })
	return nil
}

// read makes a Browsed of an item. It returns nil if the message is gone.
func (w *browsing) read(s *machine.Item) (*Browsed, error) {
	m := &Browsed{
		Locator: Locator{Queue: w.queue.Name, Seq: s.Position.Number(), id: w.queue.ID, position: s.Position},
		State:   State(s.Position.State), Level: int(s.Entry.Level),
		EnqueuedAt: timeOf(s.Entry.Arrived, w.wall), ExpiresAt: timeOf(s.Expires, w.wall),
		Deliveries: int(s.Entry.Deliveries), Failures: int(s.Entry.Failures), LastError: s.Error, ref: s.Entry.Ref, size: s.Entry.Size,
	}
	switch at := timeOf(s.At, w.wall); m.State {
	case StateReady:
	case StateDelayed:
		m.ReadyAt = at
	case StateUnacked:
		m.Deadline, m.Holder, m.Tag = at, s.Holder.String(), s.Tag
	case StateDying:
		m.DiedAt, m.Reason, m.Note = at, s.Reason.String(), s.Note
	}
	var d Delivery
	err := w.shard.read(nil, s.Entry.Ref, s.Entry.Part, s.Entry.Size, &d)
	if err == nil {
		m.Message, m.Deaths = d.Message, d.Deaths
		return m, nil
	}
	// The message may be gone, or may have changed.
	if now, err := w.shard.see(w.queue.ID, s.Position); err != nil || now.Entry.Ref != s.Entry.Ref {
		return nil, nil
	}
	return m, errorf("message %d: %w: %w", m.Seq, errUnreadable, err)
}

// see returns the message that was at p, as it is now.
func (s *shard) see(queue queueID, p machine.Position) (machine.Item, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.m.Queues[queue]
	if q == nil {
		return machine.Item{}, ErrQueueGone
	}
	p, e, ok := q.Locate(p)
	if !ok {
		return machine.Item{}, ErrNotFound
	}
	return machine.Item{Position: p, Entry: e}, nil
}

// timeOf converts an instant of a machine to the time on the wall clock; offset is Clock.Offset of that machine. 0
// becomes the zero time.
func timeOf(at, offset instant) time.Time {
	if at == 0 {
		return time.Time{}
	}
	return time.Unix(0, int64(at+offset))
}

// ID identifies the subscription among those of its queue, as Browsed.Holder does.
func (s *Subscription) ID() string { return s.id.String() }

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
	if unreadable == nil { // otherwise an unreadable message may be the one
		unreadable = ErrNotFound
	}
	return nil, unreadable
}
