package bourse

// This file has dead letters: where a queue sends the messages that it gives up, their history, and the Replay that moves them back.
//
// A message dies in internal/machine/deadletter.go, and stays in its queue as dying. internal/embedded/deadletterforwarder.go then routes
// it, and proposes the command that moves it to its dead-letter queues. Replay selects and paces its messages here, and
// internal/embedded/deadletterreplay.go moves them.

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/orphan"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// DeadLetter determines where a queue sends messages that are rejected or exceed the retry limit. If Exchange or RoutingKey is set, expired
// and evicted messages go there too. DeadLetter{RoutingKey: "mail.dead"} names a dead-letter queue directly.
//
// A message stays dying until each target has stored it. On a full disk the move is retried with a backoff of 1 to 16 seconds, and a full
// queue is tried at least every 4 seconds.
//
// Dying messages count against MaxMessages and MaxBytes, except for a dead letter that returns to their queue by a TTL loop or a replay. A
// full queue that holds only dying messages also accepts any other dead letter, once the newest of them has waited for a minute. So full
// queues that dead-letter to each other do not deadlock. If nobody drains the dead-letter queue, its source can grow by one message a
// minute.
type DeadLetter struct {
	// Exchange is the dead-letter exchange; with only a RoutingKey it is the default exchange. It is looked up when a message dies. If it
	// is missing or routes to no queue, the message goes to ParkingQueue and a warning is logged. A full queue holds up no other target:
	// its copy waits as a dying message in the queue where the message died.
	Exchange string
	// RoutingKey is the routing key for dead letters. By default each keeps its own.
	RoutingKey string
	// Discard drops and counts dead letters instead. It cannot be combined with Exchange or RoutingKey.
	Discard bool
	// EmptyKey gives dead letters the routing key "", which RoutingKey cannot express.
	EmptyKey bool
	// DefaultExchange sends dead letters to the default exchange without a RoutingKey, so each goes to the queue that its own key names.
	DefaultExchange bool
	// DiscardUnroutable drops and counts the dead letters that the target routes to no queue, or only into a cycle, instead of parking
	// them. It has no effect without a target. A declaration without it matches a queue that has it, so only Update switches it off.
	DiscardUnroutable bool
}

// ParkingQueue is the built-in dead-letter queue, for messages that were rejected or exceeded the retry limit and reached no other queue.
// It always exists, is durable, and can be consumed like any queue. It cannot be declared, bound or deleted.
//
// For a caller with permissions by queue, a parked message also needs the permission to read the queue where it last died. Without that,
// queries and changes leave it out, and a Get or a consumer that reaches it is refused.
//
// It has no limit and no TTL, unless Broker.Update gives it MaxMessages, MaxBytes, Overflow or TTL. What it evicts or expires is dropped
// and counted. With the default Overflow, dead letters wait in their own queues while it is full.
const ParkingQueue = "bourse.parked"

// Death is one entry in the dead-letter history of a message, like an entry of RabbitMQ's x-death header. It covers all deaths in one queue
// for one reason. The history is sorted by Last, newest first. Beyond 64 entries the oldest are dropped, except that of the first death. It
// survives restarts and dead-lettering. A newly published message has no history, whatever its headers say.
type Death struct {
	Queue      string
	Reason     string
	Count      int       // number of deaths in this queue for this reason
	Failures   int       // failed deliveries in this queue before the latest death
	First      time.Time // time of the first death
	Last       time.Time // time of the latest death
	Exchange   string    // the exchange that it was published to before the first death
	RoutingKey string    // the routing key of that publish
	Note       string    // for the latest death: the handler's error, or the reason passed to Reject
	// TTL is Message.TTL before the first death. A dead letter loses its TTL, so that it does not expire in the dead-letter queue.
	TTL time.Duration
}

// The values of Death.Reason.
const (
	ReasonRejected      = "rejected"       // rejected by a consumer, or by the broker because its record is corrupt
	ReasonDeliveryLimit = "delivery_limit" // failed more often than Queue.MaxRetries allows
	ReasonExpired       = "expired"        // exceeded its own TTL or that of the queue
	ReasonMaxLength     = "maxlen"         // evicted from a full queue, see DropHead
	ReasonCycle         = "cycle"          // parked, because dead-lettering would have formed a cycle
	ReasonOrphan        = "orphan"         // parked, because it is a step that has returned to a flow which no longer waits for it
	ReasonUnroutable    = "unroutable"     // parked, because Queue.DeadLetter routed it to no queue
)

func deathsOf(history []model.Death) []Death {
	var out []Death
	for _, d := range history {
		out = append(out, Death(d))
	}
	return out
}

// history is the inverse of deathsOf.
func history(deaths []Death) []model.Death {
	var out []model.Death
	for _, d := range deaths {
		out = append(out, model.Death(d))
	}
	return out
}

// DeadLetterQueuesContext maps each dead-letter queue to its source queues, of which it lists the first 100 by name. If routing depends on
// the message's key or headers, every reachable queue counts, except with DeadLetter.DefaultExchange, which can reach all queues.
// ParkingQueue, the fallback of all queues, is listed without sources.
//
// The result is cached until the declarations change, and must not be modified. The call waits and fails as DeclarationsContext does.
func (b *Broker) DeadLetterQueuesContext(ctx context.Context) (map[string][]string, error) {
	t, err := b.askTopology(ctx)
	if err != nil {
		return nil, errorf("dead-letter queues: %w", err)
	}
	return b.deadLetterQueuesIn(t), nil
}

func (b *Broker) deadLetterQueuesIn(t *topology.Topology) map[string][]string {
	return b.deadLetters.In(t)
}

// Replay moves dead letters from a queue, such as ParkingQueue, back to the queue of their latest Death. It moves only the messages that
// are ready or delayed and were there when it started, so it terminates even if they die again.
//
// Each message goes directly to the tail of its priority level, without routing. Deliveries and Failures restart at 0, and Exchange and
// RoutingKey are restored from that Death. The message keeps its Deaths, and does not get its TTL back (see Death.TTL).
//
// A dead letter stays where it is, and counts as Replayed.Failed, if its queue is full. That holds for every Overflow: a replay evicts
// nothing. It also stays if another job holds its ID in a queue with Dedup.UntilDone or UntilStarted, where a replayed job holds its ID
// again.
//
// An orphan stays too, even if IDs or Only name it, and counts as Replayed.Orphans. That is the dead letter of a step that its flow no
// longer waits for: the flow was cancelled, has otherwise ended, was forgotten, or has gone on without the step. The flow is read at most a
// second before the move. If a remote client may not read it, the message stays, as Failed.
//
// Each move is atomic, so after a crash the message is in exactly one of the two queues. If the engine has a separate log per queue it may
// be in both; in a cluster the next Replay then removes it without making a second copy. A message that cannot be moved stays and counts as
// Replayed.Failed, and Replay continues.
//
// An error means that Replay stopped early, and Replayed reports its progress. Errors: ErrNotFound, ErrQueueGone, ErrClosed, an
// *InvalidError, ErrDiskFull, ErrStorage, ErrNotLeader or ctx.Err(). The error also matches ErrUnknownOutcome if a move is in doubt.
func (b *Broker) Replay(ctx context.Context, from string, opts ReplayOptions) (Replayed, error) {
	r := &replay{b: b, opts: opts, found: make(map[string]bool, len(opts.IDs))}
	for _, id := range opts.IDs {
		r.found[id] = false
	}
	err := r.run(ctx, from)
	if err != nil {
		err = errorf("replay from %.255q: %w", from, err)
	}
	return r.done, err
}

// ReplayOptions select the messages that Replay moves, and limit its rate. The zero value selects all, at full speed.
type ReplayOptions struct {
	IDs    []string            // only messages with these IDs; nil: all; empty: none
	Filter func(*Browsed) bool // only messages for which it returns true; nil: all; after a panic the message stays, as Failed
	Rate   int                 // messages per second, evenly spaced; 0: no limit
	Limit  int                 // maximum number of messages; 0: no limit
	Only   Locator             // only this message, which is found without a scan; zero: all

	// RunOrphans moves orphans too. They run as plain jobs, even if their flow has undone its work, such as a charge after its refund.
	RunOrphans bool
}

// Replayed is the result of a Replay.
type Replayed struct {
	Moved    int             // messages returned to the queue where they died
	Skipped  int             // messages that have no Deaths, or were delivered or removed before they could be moved
	Failed   int             // messages that were not moved because of an error
	Failures []ReplayFailure // the first 100 of these errors
	Orphans  int             // messages that stay because no flow waits for them; see ReplayOptions.RunOrphans
}

// ReplayFailure is the reason why a message was not moved.
type ReplayFailure struct {
	Locator
	ID string // Message.ID
	// Err is ErrQueueGone or ErrQueueFull for the queue where the message died, ErrPrecondition if another job there holds its unique ID,
	// ErrStorage if the message is unreadable, ErrNotFound for an ID that matches no message, or the panic of ReplayOptions.Filter.
	Err error
}

const maxReplayFailures = 100

// A cluster needs many moves in flight to be fast. But a move that waits for long is based on an old look at its message and its flow. So
// the window of moves in flight grows only while a batch of them takes less than quickReplayBatch.
const (
	minReplayWindow  = 64
	maxReplayWindow  = 2048
	quickReplayBatch = instant(100 * time.Millisecond)
)

// replayWindowBytes limits the bodies in flight, which are in memory in this process and, for a remote client, on its server too. A move
// may exceed the limit, but the next one then waits.
const replayWindowBytes = 8 << 20

// instant is a time on the broker's monotonic clock.
type instant = model.Instant

// replay is the state of a Replay.
type replay struct {
	b      *Broker
	opts   ReplayOptions
	found  map[string]bool // for each of opts.IDs, whether a message has had it
	start  instant
	tried  int // moves proposed so far
	window int // how many moves may be in flight
	bytes  int // total size of the bodies in flight
	done   Replayed

	inFlight []*Browsed             // moves in flight, oldest first; at most maxReplayWindow
	moves    chan *backend.Revision // sent by moveAll, received by send; closed by run
	results  chan replayResult      // sent by send, one for each move
}

type replayResult struct {
	backend.ReplayOutcome
	err  error   // ends the Replay
	took instant // from the end of the batch before to the end of its own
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
	r.start = r.b.clock.Now()
	r.window = minReplayWindow
	r.moves = make(chan *backend.Revision, maxReplayWindow)
	r.results = make(chan replayResult, maxReplayWindow)
	var sending sync.WaitGroup
	sending.Go(func() { r.send(r.b.guard.Shield(ctx)) }) // ends when moves is closed and empty
	defer sending.Wait()
	defer close(r.moves)
	err := r.moveAll(ctx, from)
	for len(r.inFlight) > 0 { // also after an error, because these messages may have moved
		switch failed := r.collect(); {
		case err == nil:
			err = failed
		case errors.Is(failed, ErrUnknownOutcome):
			err = backend.UnknownOutcome(err)
		}
	}
	if err == nil && !r.limitReached() {
		for _, id := range r.opts.IDs {
			if !r.found[id] {
				r.failed(&Browsed{Message: Message{ID: id}, Locator: Locator{Queue: from}}, ErrNotFound)
			}
		}
	}
	return err
}

// candidates yields the messages to choose from, as Browse does.
func (r *replay) candidates(ctx context.Context, from string) iter.Seq2[*Browsed, error] {
	return func(yield func(*Browsed, error) bool) {
		if r.opts.IDs != nil && len(r.opts.IDs) == 0 {
			if _, err := r.b.backend.Mark(ctx, from); err != nil { // a missing queue is an error with any selection
				yield(nil, err)
			}
			return
		}
		if r.opts.Only != (Locator{}) {
			if m, err := r.b.Peek(ctx, r.opts.Only); m == nil || m.State == StateReady || m.State == StateDelayed {
				yield(m, withJobAdvice(err))
			} else {
				r.done.Skipped++
			}
			return
		}
		end, err := r.b.backend.Mark(ctx, from) // Browse alone would include new arrivals in the shards that it visits later
		if err != nil {
			yield(nil, err)
			return
		}
		narrowed := backend.WithWanted(ctx, backend.Wanted{IDs: r.opts.IDs})
		for m, err := range r.b.browse(narrowed, from, BrowseOptions{States: []State{StateReady, StateDelayed}}) {
			if (m == nil || end.Shards == "" || Mark(end).Covers(m.Locator)) && !yield(m, err) {
				return
			}
		}
	}
}

// moveAll starts the moves of all selected messages. It does not wait for the last ones.
func (r *replay) moveAll(ctx context.Context, from string) error {
	candidates, orphans := r.candidates(ctx, from), orphanCheck{b: r.b}
	if !r.opts.RunOrphans {
		candidates = orphans.readAhead(candidates)
	}
	for m, err := range candidates {
		switch {
		case m == nil:
			return err
		case err != nil:
			if r.opts.IDs == nil {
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
		for r.mustCollect() {
			if err := r.collect(); err != nil {
				return err
			}
		}
		if r.limitReached() {
			return nil
		}
		if len(m.Deaths) == 0 {
			r.done.Skipped++
			continue
		}
		if err := r.pace(ctx); err != nil {
			return err
		}
		if !r.opts.RunOrphans { // after the pause, during which the flow may have been cancelled
			switch isOrphan, err := orphans.isOrphan(ctx, m); {
			case errors.Is(err, backend.ErrDenied):
				r.failed(m, err)
				continue
			case err != nil:
				return err
			case isOrphan:
				r.done.Orphans++
				continue
			}
		}
		r.tried++
		r.bytes += sizeInFlight(m)
		r.inFlight = append(r.inFlight, m)
		r.moves <- &backend.Revision{Locator: m.Locator.plain(), Ref: m.ref, Message: *m.Message.plain(), Deaths: history(m.Deaths)}
	}
	return nil
}

// sizeInFlight returns what m counts against replayWindowBytes.
func sizeInFlight(m *Browsed) int {
	size := m.Message.plain().Size()
	for i := range m.Deaths {
		size += len(m.Deaths[i].Note)
	}
	return size
}

// limitReached reports whether ReplayOptions.Limit messages have been moved.
func (r *replay) limitReached() bool { return r.opts.Limit > 0 && r.done.Moved >= r.opts.Limit }

// wanted reports whether m is to be moved. The error is a panic of the filter.
func (r *replay) wanted(m *Browsed) (yes bool, err error) {
	if r.opts.IDs != nil {
		if _, listed := r.found[m.ID]; !listed {
			return false, nil
		}
		r.found[m.ID] = true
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

// pace waits until ReplayOptions.Rate allows the next move.
func (r *replay) pace(ctx context.Context) error {
	if r.opts.Rate == 0 {
		return nil
	}
	due := r.start + instant(r.tried/r.opts.Rate)*instant(time.Second) +
		instant(r.tried%r.opts.Rate)*instant(time.Second)/instant(r.opts.Rate)
	delay := time.Duration(due - r.b.clock.Now())
	if delay <= 0 {
		return nil
	}
	elapsed := make(chan struct{}) // closed by the clock
	stop := r.b.clock.AfterFunc(delay, func() { close(elapsed) })
	select {
	case <-elapsed:
		return nil
	case <-r.b.draining:
		stop()
		return cmp.Or(r.b.open(), ErrClosed)
	case <-ctx.Done():
		stop()
		return ctx.Err()
	}
}

// send submits moves to the backend while the caller of Replay reads, filters and paces the next ones. Moves that queue up during one call
// form the next batch. After an error it submits no more.
func (r *replay) send(ctx context.Context) {
	var err error
	last := r.start
	for first := range r.moves {
		batch := append(make([]backend.Revision, 0, 1+len(r.moves)), *first)
		for len(r.moves) > 0 {
			batch = append(batch, *<-r.moves)
		}
		var outcomes []backend.ReplayOutcome
		if err == nil {
			outcomes, err = r.b.backend.Replay(ctx, batch)
		} else {
			outcomes = make([]backend.ReplayOutcome, len(batch))
		}
		took := r.b.clock.Now() - last
		last += took
		for _, o := range outcomes {
			r.results <- replayResult{o, err, took}
		}
	}
}

// mustCollect reports whether a result is available, or is needed before the next move because of the window or the limit.
func (r *replay) mustCollect() bool {
	n := len(r.inFlight)
	return len(r.results) > 0 || n >= r.window || r.bytes >= replayWindowBytes ||
		n > 0 && r.opts.Limit > 0 && r.done.Moved+n >= r.opts.Limit
}

// collect waits for the result of the oldest move in flight, and counts it.
func (r *replay) collect() error {
	m, result := r.inFlight[0], <-r.results
	r.inFlight[0] = nil
	r.inFlight = r.inFlight[1:]
	r.bytes -= sizeInFlight(m)
	if result.took < quickReplayBatch {
		r.window = min(r.window+1, maxReplayWindow)
	} else {
		r.window = max(r.window-1, minReplayWindow)
	}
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

// maxOrphanCheckAge is for how long a replay trusts what it has read of a flow. A slow replay must notice that the flow was cancelled.
const maxOrphanCheckAge = instant(time.Second)

// orphanCheck finds the orphans of a replay. It reads a page of messages ahead, so that one lookup covers all steps of a flow in it.
type orphanCheck struct {
	b      *Broker
	page   orphan.Page
	readAt map[orphan.Run]instant
}

func stepOfDeadLetter(m *Browsed) (orphan.Step, bool) {
	if m == nil || len(m.Deaths) == 0 {
		return orphan.Step{}, false
	}
	return orphan.StepOf(m.ID, m.Headers)
}

// readAhead yields what messages yields. Each message is in c.page while it is yielded.
func (c *orphanCheck) readAhead(messages iter.Seq2[*Browsed, error]) iter.Seq2[*Browsed, error] {
	type result struct {
		m   *Browsed
		err error
	}
	return func(yield func(*Browsed, error) bool) {
		var held []result
		bytes := 0
		flush := func() bool {
			for _, r := range held {
				if !yield(r.m, r.err) {
					return false
				}
			}
			clear(held)
			held = held[:0]
			bytes = 0
			*c = orphanCheck{b: c.b}
			return true
		}
		for m, err := range messages {
			held = append(held, result{m, err})
			if step, ok := stepOfDeadLetter(m); ok {
				c.page.Add(step)
			}
			if m != nil {
				bytes += m.Message.plain().Size()
			}
			_, steps := c.page.Size()
			if (steps == 0 || len(held) == model.BrowsePage || bytes >= backend.PageBytes) && !flush() {
				return
			}
		}
		flush()
	}
}

// isOrphan reports whether m, which readAhead is yielding, is an orphan.
func (c *orphanCheck) isOrphan(ctx context.Context, m *Browsed) (bool, error) {
	step, ok := stepOfDeadLetter(m)
	if !ok {
		return false, nil
	}
	now := c.b.clock.Now()
	if at, read := c.readAt[step.Run]; !read || now-at >= maxOrphanCheckAge {
		if err := c.page.LookUp(ctx, c.b.backend, step.Run); err != nil {
			return false, err
		}
		if c.readAt == nil {
			c.readAt = map[orphan.Run]instant{}
		}
		c.readAt[step.Run] = now
	}
	reason, _ := c.page.Reason(step)
	return reason != "", nil
}
