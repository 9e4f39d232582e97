package bourse

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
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
	b     *Broker
	opts  ReplayOptions
	rest  []string // ids that were not found yet
	start instant
	tried int // messages that were proposed
	done  Replayed

	waiting []*Browsed            // moves under way, oldest first; at most replayWindow
	moves   chan backend.Revision // to send
	results chan replayResult     // from send, one for each move
}

type replayResult struct {
	backend.ReplayOutcome
	err error // that ends the Replay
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
	r.start, r.moves, r.results = r.b.clock.Now(), make(chan backend.Revision, replayWindow), make(chan replayResult, replayWindow)
	var sending sync.WaitGroup
	sending.Go(func() { r.send(r.b.guard.Shield(ctx)) }) // ends when moves is closed and empty
	defer sending.Wait()
	defer close(r.moves)
	err := r.all(ctx, from)
	for len(r.waiting) > 0 { // also after an error, because these messages may have moved
		switch failed := r.settle(); {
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
	return func(yield func(*Browsed, error) bool) {
		if r.opts.Only != (Locator{}) {
			if m, err := r.b.Peek(ctx, r.opts.Only); m == nil || m.State == StateReady || m.State == StateDelayed {
				yield(m, err)
			} else {
				r.done.Skipped++
			}
			return
		}
		end, err := r.b.backend.Mark(ctx, from) // Browse would show what comes to a later shard while it is in an earlier one
		if err != nil {
			yield(nil, err)
			return
		}
		for m, err := range r.b.browse(ctx, from, BrowseOptions{States: []State{StateReady, StateDelayed}}) {
			if (m == nil || end.Shards == "" || Mark(end).Covers(m.Locator)) && !yield(m, err) {
				return
			}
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
		for r.mustSettle() {
			if err := r.settle(); err != nil {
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
		r.tried++
		r.waiting = append(r.waiting, m)
		r.moves <- backend.Revision{Locator: m.plain(), Ref: m.ref, Message: machine.Message(m.Message), Deaths: history(m.Deaths)}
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
	pause := time.Duration(due - r.b.clock.Now())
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

// send passes the moves to the backend, while the caller of Replay reads, filters and paces the next ones. Those that gather during one
// call form the next batch. After an error it sends no more.
func (r *replay) send(ctx context.Context) {
	var err error
	for first := range r.moves {
		batch := append(make([]backend.Revision, 0, 1+len(r.moves)), first)
		for len(r.moves) > 0 {
			batch = append(batch, <-r.moves)
		}
		var outcomes []backend.ReplayOutcome
		if err == nil {
			outcomes, err = r.b.backend.Replay(ctx, batch)
		} else {
			outcomes = make([]backend.ReplayOutcome, len(batch))
		}
		for _, o := range outcomes {
			r.results <- replayResult{o, err}
		}
	}
}

// mustSettle reports whether a result has come, or must come before the next move: the window is full, or the limit could be reached.
func (r *replay) mustSettle() bool {
	n := len(r.waiting)
	return len(r.results) > 0 || n == replayWindow || n > 0 && r.opts.Limit > 0 && r.done.Moved+n >= r.opts.Limit
}

// settle waits for the result of the oldest move under way, and counts it.
func (r *replay) settle() error {
	m, result := r.waiting[0], <-r.results
	r.waiting = r.waiting[1:]
	switch {
	case result.Moved:
		r.done.Moved++
	case result.Skipped:
		r.done.Skipped++
	case result.Failure != nil:
		r.failed(m, result.Failure)
	}
	return result.err
}
