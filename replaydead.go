package bourse

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// ReplayOptions say which messages Replay moves, and how fast. The zero value is all messages, at once.
type ReplayOptions struct {
	IDs    []string            // only messages with these ids; empty: any
	Filter func(*Browsed) bool // only messages for which it returns true; nil: all. If it panics the message stays, and counts as Failed
	Rate   int                 // messages a second, evenly spaced; 0: as fast as the log takes them
	Limit  int                 // maximum number of messages; 0: no limit
	Only   Locator             // only this message of the queue, which is found without reading the others; zero: any
}

// Replayed is the result of a Replay.
type Replayed struct {
	Moved int // messages that are back in the queue where they died
	// Skipped counts messages that were not moved because they have no Deaths, or because a consumer got them or they
	// were removed before their turn.
	Skipped  int
	Failed   int             // messages that were not moved because of an error
	Failures []ReplayFailure // the first 100 of these errors
}

// ReplayFailure says why a message was not moved.
type ReplayFailure struct {
	Locator
	ID string // Message.ID
	// Err is one of these: ErrQueueGone, if the queue where the message died no longer exists; ErrQueueFull, if that
	// has no room; ErrStorage, if the message cannot be read; ErrNotFound, if there is no message with that id; or the
	// panic of ReplayOptions.Filter.
	Err error
}

const (
	maxReplayFailures = 100
	replayWindow      = 64 // moves that are under way at the same time
)

// Replay moves dead messages from a queue, for example ParkingQueue, back to the queues where they died. That queue is
// the one in the newest of their Deaths.
//
// Messages go there directly, not through an exchange, to the end of their level. Deliveries and Failures start at 0,
// and Exchange and RoutingKey are those in that Death. The Deaths stay. A message that lost its TTL when it died (see
// Death.TTL) does not get it back. Only ready and delayed messages are moved, and only those that are there when Replay
// begins, so it ends even if messages die again.
//
// Each message moves in one step, so after a crash it is in one of the two queues. If the engine gives each queue a log
// of its own it may be in both. In a cluster the next Replay then only removes it, and makes no second copy.
// A message that cannot be moved stays, and the others go on: see Replayed.Failed.
//
// An error means that Replay ended early; Replayed says what was done until then. Errors: ErrNotFound, ErrQueueGone,
// ErrClosed, an *InvalidError, ErrDiskFull, ErrStorage, ErrNotLeader, ctx.Err(). The error also matches
// ErrUnknownOutcome if the outcome of a move is not known.
func (b *Broker) Replay(ctx context.Context, from string, opts ReplayOptions) (Replayed, error) {
	r := &replay{b: b, opts: opts, rest: slices.Clone(opts.IDs)}
	err := r.run(ctx, from)
	if err != nil {
		err = errorf("replay from %.255q: %w", from, err)
	}
	return r.done, err
}

// replay is the state of a Replay.
type replay struct {
	b       *Broker
	opts    ReplayOptions
	rest    []string // ids that were not found yet
	start   instant
	tried   int // messages that were proposed
	waiting []*replaying
	done    Replayed
}

// replaying is a move that is under way.
type replaying struct {
	m      *Browsed
	target machine.QueueDef
	call   *calling
}

func (r *replay) run(ctx context.Context, from string) error {
	switch {
	case r.opts.Rate < 0:
		return engine.Invalid("ReplayOptions.Rate", "is %d, which is negative", r.opts.Rate)
	case r.opts.Limit < 0:
		return engine.Invalid("ReplayOptions.Limit", "is %d, which is negative", r.opts.Limit)
	case r.opts.Only != Locator{} && r.opts.Only.Queue != from:
		return engine.Invalid("ReplayOptions.Only", "is a message of %.255q", r.opts.Only.Queue)
	}
	r.start = r.b.now()
	err := r.all(ctx, from)
	for len(r.waiting) > 0 { // also after an error, because these messages may have moved
		failed := r.settle(ctx)
		switch {
		case err == nil:
			err = failed
		case errors.Is(failed, ErrUnknownOutcome):
			err = backend.HalfDone(err)
		}
	}
	if err == nil && !r.full() {
		for _, id := range r.rest {
			r.failed(&Browsed{Message: Message{ID: id}, Locator: Locator{Queue: from}}, ErrNotFound)
		}
	}
	return err
}

// candidates yields the messages to choose from, as Browse does.
func (r *replay) candidates(ctx context.Context, from string) iter.Seq2[*Browsed, error] {
	if r.opts.Only == (Locator{}) {
		return r.b.browseFromNow(ctx, from, BrowseOptions{States: []State{StateReady, StateDelayed}})
	}
	return func(yield func(*Browsed, error) bool) {
		if m, err := r.b.Peek(ctx, r.opts.Only); m == nil || m.State == StateReady || m.State == StateDelayed {
			yield(m, err)
		} else {
			r.done.Skipped++
		}
	}
}

func (r *replay) all(ctx context.Context, from string) error {
	for m, err := range r.candidates(ctx, from) {
		switch {
		case m == nil:
			return err
		case err != nil:
			if len(r.opts.IDs) == 0 {
				r.failed(m, err)
			}
			continue
		}
		if wanted, err := r.wanted(m); err != nil {
			r.failed(m, err)
			continue
		} else if !wanted {
			continue
		}
		// If the moves under way could reach the limit, wait for their outcome.
		for len(r.waiting) > 0 && (len(r.waiting) == replayWindow || r.opts.Limit > 0 && r.done.Moved+len(r.waiting) >= r.opts.Limit) {
			if err := r.settle(ctx); err != nil {
				return err
			}
		}
		if r.full() {
			return nil
		}
		if len(m.Deaths) == 0 {
			r.done.Skipped++
			continue
		}
		if err := r.pace(ctx); err != nil {
			return err
		}
		if err := r.move(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

func (r *replay) full() bool { return r.opts.Limit > 0 && r.done.Moved >= r.opts.Limit }

// wanted reports whether m is to be moved. The error is a panic of the filter.
func (r *replay) wanted(m *Browsed) (yes bool, err error) {
	if len(r.opts.IDs) > 0 {
		if !slices.Contains(r.opts.IDs, m.ID) {
			return false, nil
		}
		r.rest = slices.DeleteFunc(r.rest, func(id string) bool { return id == m.ID })
	}
	if r.opts.Filter == nil {
		return true, nil
	}
	err = r.b.guard.Call("ReplayOptions.Filter", m.Queue, m.ID, func() { yes = r.opts.Filter(m) })
	return yes, err
}

func (r *replay) failed(m *Browsed, err error) {
	r.done.Failed++
	if len(r.done.Failures) < maxReplayFailures {
		r.done.Failures = append(r.done.Failures, ReplayFailure{Locator: m.Locator, ID: m.ID, Err: err})
	}
}

// pace waits until it is the time for the next message.
func (r *replay) pace(ctx context.Context) error {
	if r.opts.Rate == 0 {
		return nil
	}
	due := r.start + instant(r.tried/r.opts.Rate)*instant(time.Second) +
		instant(r.tried%r.opts.Rate)*instant(time.Second)/instant(r.opts.Rate)
	pause := time.Duration(due - r.b.now())
	if pause <= 0 {
		return nil
	}
	come := make(chan struct{}) // closed by the clock
	stop := r.b.clock.AfterFunc(pause, func() { close(come) })
	select {
	case <-come:
		return nil
	case <-r.b.draining:
		stop()
		return ErrClosed
	case <-ctx.Done():
		stop()
		return ctx.Err()
	}
}

// move starts the move of m.
func (r *replay) move(ctx context.Context, m *Browsed) error {
	r.tried++
	t, target, ok := r.b.topology.Load(), machine.QueueDef{}, false
	if found, _ := t.RouteMessage("", m.Deaths[0].Queue, (*machine.Message)(&m.Message)); len(found) == 1 {
		target, ok = t.QueueByID(found[0])
	}
	if !ok {
		r.failed(m, errorf("queue %q, where it died: %w", m.Deaths[0].Queue, ErrQueueGone))
		return nil
	}
	source, there := r.b.placement.holding(m.Locator.id, m.Seq), r.b.placement.of(target.ID)
	switch {
	case source == nil:
		return ErrQueueGone
	case there == nil:
		r.failed(m, errorf("queue %q, where it died: %w", target.Name, ErrQueueGone))
		return nil
	case source != there:
		return r.copyTo(ctx, m, target, source, there)
	}
	c := machine.Change{Queue: m.Locator.id, Position: m.Locator.at(), What: machine.ChangeReplay, Ref: m.ref}
	call := &calling{ctx: ctx, done: make(chan struct{})}
	body := source.compress(m.Body)
	defer payload.Release(body)
	call.posting = posting{b: r.b.node, how: durably, encode: func(dst []byte, at instant) []byte {
		return m.appendReplay(machine.AppendTargets(c.AppendTo(dst, at), []queueID{target.ID}), body)
	}}
	if err := source.log.Propose(call); err != nil {
		return err
	}
	r.waiting = append(r.waiting, &replaying{m, target, call})
	return nil
}

// appendReplay appends the message as it was before it died.
func (m *Browsed) appendReplay(dst []byte, body *machine.Compressed) []byte {
	before := m.Message
	before.Exchange, before.RoutingKey = m.Deaths[0].Exchange, m.Deaths[0].RoutingKey
	before.DeliverAt = time.Time{}
	return machine.AppendCompressed(dst, (*machine.Message)(&before), body, machine.MessageID{}, history(m.Deaths))
}

// settle waits for the outcome of the oldest move under way.
func (r *replay) settle(ctx context.Context) error {
	w := r.waiting[0]
	if _, known := chans.Await(ctx, w.call.done); !known {
		r.waiting = nil // the others are not waited for either
		return errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
	}
	r.waiting = r.waiting[1:]
	if w.call.err != nil {
		return w.call.err
	}
	return r.outcome(ctx, w.m, w.target, w.call.answer)
}

// outcome counts the answer to a move.
func (r *replay) outcome(ctx context.Context, m *Browsed, target machine.QueueDef, a Answer) error {
	switch a.Code {
	case machine.AnswerOK:
		r.done.Moved++
	case machine.AnswerAbsent, machine.AnswerNotWaiting:
		r.done.Skipped++
	case machine.AnswerStale: // it was edited after it was read
		return r.again(ctx, m)
	case machine.AnswerFull:
		r.failed(m, r.b.fullError(a))
	default:
		r.failed(m, errorf("queue %q, where it died: %w", target.Name, ErrQueueGone))
	}
	return nil
}

// again moves a message that has changed since it was read.
func (r *replay) again(ctx context.Context, m *Browsed) error {
	w, err := r.b.lookOver(ctx, m.Queue, BrowseOptions{After: m.Locator})
	if err != nil {
		return err
	}
	now, err := w.shard.see(w.queue.ID, m.Locator.at())
	if errors.Is(err, ErrNotFound) {
		r.done.Skipped++
		return nil
	}
	if err != nil {
		return err
	}
	changed, err := w.read(&now)
	switch {
	case changed == nil:
		r.done.Skipped++
		return nil
	case err != nil:
		r.failed(m, err)
		return nil
	}
	return r.move(ctx, changed)
}

// copyTo moves m to a queue in another shard. It stores the message there first, and then removes it here. If that is
// interrupted the message is in both queues.
func (r *replay) copyTo(ctx context.Context, m *Browsed, target machine.QueueDef, source, there *shard) error {
	body := there.compress(m.Body)
	defer payload.Release(body)
	a, err := source.transfer(ctx, machine.ReplayDebt(m.Locator.id, m.Seq, m.ref), there, target.ID, func(dst []byte) []byte {
		return m.appendReplay(dst, body)
	})
	if errors.Is(err, errPaid) {
		return r.again(ctx, m)
	}
	if err != nil {
		return err
	}
	if a.Code != machine.AnswerOK {
		return r.outcome(ctx, m, target, a)
	}
	c := machine.Change{Queue: m.Locator.id, Position: m.Locator.at(), What: machine.ChangeReplayed}
	if a, err = source.call(ctx, freeing, func(dst []byte, at instant) []byte { return c.AppendTo(dst, at) }); err != nil {
		return backend.HalfDone(err)
	}
	if a.Code == machine.AnswerAbsent && r.b.members.shared.Load() { // another Replay has made the same copy, and counts it
		r.done.Skipped++
		return nil
	}
	r.done.Moved++
	return nil
}
