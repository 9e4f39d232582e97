package bourse

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"reflect"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/jobs/jobsearch"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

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

	ref logapi.Ref
}

// State is the stage of a message in its lifecycle.
type State uint8

const (
	StateReady   State = iota + 1 // waiting for a consumer
	StateDelayed                  // waiting for its delivery time, for the end of a backoff, or suspended
	StateUnacked                  // delivered and not yet settled
	StateDying                    // dead, and not yet moved to its dead-letter queues
)

func (s State) String() string { return model.State(s).String() }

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
	opts.States = slices.Clone(opts.States) // the iteration begins later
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

// BrowseOptions select the messages that Browse returns. The zero value selects all.
type BrowseOptions struct {
	States []State // only messages in these states; nil: all; empty: none
	Limit  int     // maximum number of messages; 0: no limit
	After  Locator // resume after this message from an earlier Browse of the queue, even if it has since moved or gone
	Since  Mark    // skip, without reading them, the messages that this Mark of the queue covers
}

// visible returns the backend without the parked messages that the user of a server in this process may not read; see backend.OnlyIn.
func (b *Broker) visible(ctx context.Context) backend.Backend {
	return backend.VisibleIn(b.guard.Shield(ctx), b.backend)
}

// browse is Browse without the name of the call in its errors.
func (b *Broker) browse(ctx context.Context, queue string, opts BrowseOptions) iter.Seq2[*Browsed, error] {
	return func(yield func(*Browsed, error) bool) {
		r, err := opts.request(queue)
		r.Wanted = backend.WantedIn(b.guard.Shield(ctx))
		var page []backend.Browsed
		visible := b.visible(ctx)
		for err == nil && !r.Cursor.Done {
			page, r.Cursor, err = visible.Browse(ctx, r, page[:0])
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
	if opts.States != nil {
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

// Peek returns the current state of one message without consuming it. An unreadable message is reported as by Browse. Any other error comes
// with nil: ErrNotFound, ErrQueueGone, ErrClosed or ctx.Err().
func (b *Broker) Peek(ctx context.Context, l Locator) (*Browsed, error) {
	var m *Browsed
	found, err := b.visible(ctx).Peek(ctx, l.plain())
	if err == nil {
		m, err = browsedOf(l.Queue, &found)
	}
	return m, l.describe("peek at", err)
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
		found, err = b.visible(ctx).Arrivals(ctx, queue, after, limit)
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

// Arrivals lists the messages that entered a queue between two calls of Broker.Arrivals.
type Arrivals struct {
	Messages []*Browsed // in order of arrival
	Missed   uint64     // number of messages that arrived but are not listed
	Next     string     // cursor for the next call
}

// MaxArrivals is the maximum number of messages that one call of Broker.Arrivals returns.
const MaxArrivals = 256

// Cancel removes one message in any state, and returns when that is durable. The message is counted, but not dead-lettered.
//
// If the message is unacked, settling it will return ErrStaleDelivery. Unlike Abort, Cancel does not stop a running handler; the message
// group stays blocked as it does after Abort. A dying message is discarded unless it has already reached a dead-letter queue.
//
// Errors: ErrNotFound (no such message), ErrQueueGone, ErrClosed, ErrStorage, ErrNotLeader, or ErrUnknownOutcome if ctx ends first. The
// error for a Locator whose queue no longer exists matches both ErrQueueGone and ErrNotFound.
func (b *Broker) Cancel(ctx context.Context, l Locator) error {
	return l.describe("cancel", b.change(ctx, l.plain(), backend.Change{What: model.ChangeCancel}))
}

// Abort stops the job with the given Message.ID. Like Cancel, it removes the message in any state and returns when that is durable, so the
// job is neither retried nor dead-lettered. A job that has just died stays dead, and may have reached a dead-letter queue.
//
// If a Handler is running the job on any node, its context is cancelled with the cause ErrAborted and its result is ignored. Abort does not
// wait for it. A Subscription finds out when it settles or extends the delivery.
//
// A job with a GroupID blocks its group until its handler returns, its consumer settles it or its ack deadline passes, so that the next job
// does not overlap with it. WorkOptions.AutoExtend keeps extending that deadline, up to the job's timeout.
//
// Abort finds the job as quickly as Job does. If several messages have the ID, each call removes one: with Queue.Status the one that Status
// reports, and otherwise an unacked one first. If the queue has no job with the ID, Abort removes the job's dead letter.
//
// Errors are those of Cancel and Job. ErrNotFound can also mean that the job has already finished.
func (b *Broker) Abort(ctx context.Context, queue, id string) error {
	var err error
	const tries = 3 // a job can die, or be replayed, between the lookup and the removal
	for range tries {
		var l Locator
		l, err = b.locateLiveOrDead(ctx, queue, id)
		if err != nil {
			return errorf("abort %.255q in %.255q: %w", id, queue, err)
		}
		err = b.AbortMessage(ctx, l)
		if !errors.Is(err, ErrNotFound) {
			break
		}
	}
	return err
}

// AbortMessage is Abort for a message from Browse. It never affects another message with the same ID. Errors are those of Cancel.
func (b *Broker) AbortMessage(ctx context.Context, l Locator) error {
	return l.describe("abort", b.change(ctx, l.plain(), backend.Change{What: model.ChangeCancel, Abort: true}))
}

// Promote makes a delayed message ready now, at its position by arrival, and returns when that is durable. Its TTL counts as if the delay
// had ended. A ready message is unchanged. It ends the Sleep of a durable job, but not its Await.
//
// Errors: ErrNotWaiting; ErrPrecondition for a dead letter, which needs Replay, and with the name of the signal if the job is in an Await;
// and those of Cancel.
func (b *Broker) Promote(ctx context.Context, l Locator) error {
	return l.describe("promote", b.change(ctx, l.plain(), backend.Change{What: model.ChangePromote}))
}

// Reschedule makes the waiting job with the given Message.ID due at another time, and returns when that is durable. The job may be ready,
// delayed or in a retry backoff. A time in the past means now. It keeps its ID, content and failures, and Dedup.Window still counts from
// its publish. Its TTL starts at the new time. Until then, later jobs of its message group pass it.
//
// Status and Browse show the new time, while Message.DeliverAt stays as it was published. Like a backoff, the wait of a job that was
// delivered before does not follow later corrections of the wall clock.
//
// Reschedule finds the job as quickly as Job does. Of several jobs with the ID it takes the one that Status reports, and without
// Queue.Status a delayed one first. It does not look in other queues, so a job that has died is ErrNotFound.
//
// Errors: ErrNotWaiting if a consumer has the job; ErrPrecondition for a durable job in a Sleep or an Await, and for a dead letter in a
// queue without consumers; an *InvalidError for the zero time, or one that is more than MaxDelay ahead; ErrDiskFull; and those of Cancel.
func (b *Broker) Reschedule(ctx context.Context, queue, id string, at time.Time) error {
	l, err := b.locate(ctx, queue, id, StateDelayed)
	if err == nil {
		err = b.change(ctx, l.plain(), backend.Change{What: model.ChangeReschedule, Due: at})
	} else {
		err = withJobAdvice(err)
	}
	if err != nil {
		return errorf("reschedule %.255q in %.255q: %w", id, queue, err)
	}
	return nil
}

// Edit calls change to modify the Body, Headers or Timestamp of a ready or delayed message, and returns when the result is durable. The
// message keeps its ID, position, level, times and counters, and the headers that name its flow or its row in an outbox. After a
// concurrent edit, change is called again with the new content. An edited dead letter stays dead until a Replay.
//
// Errors: ErrNotWaiting; an *InvalidError if the result exceeds a limit or another field was modified; ErrQueueFull if the message grows
// beyond Queue.MaxBytes; ErrDiskFull; the error or panic of change; and those of Cancel. After any error but ErrUnknownOutcome the message
// is unchanged.
func (b *Broker) Edit(ctx context.Context, l Locator, change func(m *Message) error) error {
	return l.describe("edit", b.edit(ctx, l.plain(), change))
}

func (b *Broker) edit(ctx context.Context, l backend.Locator, change func(m *Message) error) error {
	for {
		now, err := b.visible(ctx).Peek(ctx, l)
		switch {
		case err != nil:
			return withJobAdvice(err)
		case now.Position.State != model.StateReady && now.Position.State != model.StateDelayed:
			return withJobAdvice(ErrNotWaiting)
		case now.Err != nil:
			return now.Err
		}
		before, m := *messageOf(&now.Message), *messageOf(&now.Message)
		m.plain().CloneContent() // or checkEdit would miss a change
		identifying := identity.Keep(nil, m.Headers)
		var refused error
		if err := b.guard.Call("the change of an Edit", l.Queue, before.ID, func() { refused = change(&m) }); err != nil {
			return err
		}
		if refused != nil {
			return refused
		}
		if err := checkEdit(&before, &m); err != nil {
			return err
		}
		m.Headers = identity.Keep(m.Headers, identifying)
		l.QueueID = now.QueueID
		l.Position = now.Position
		l.Origin = now.Origin
		edited := backend.Revision{Locator: l, Ref: now.Entry.Ref, Message: *m.plain(), Deaths: now.Deaths}
		if replaced, err := b.backend.Replace(ctx, edited); replaced || err != nil {
			return withJobAdvice(err)
		}
	}
}

// checkEdit refuses changes to the fields that identify the message or that a queue acts on.
func checkEdit(before, after *Message) error {
	was, is := reflect.ValueOf(before).Elem(), reflect.ValueOf(after).Elem()
	for i := range was.NumField() {
		switch name := was.Type().Field(i).Name; name {
		case "Body", "Headers", "Timestamp":
		default:
			if !reflect.DeepEqual(was.Field(i).Interface(), is.Field(i).Interface()) {
				return engine.Invalid("Message."+name, "cannot be edited: it was %v, and is %v", was.Field(i), is.Field(i))
			}
		}
	}
	return nil
}

// change is the one way to the backend for an action without content. Package admin calls it too.
func (b *Broker) change(ctx context.Context, l backend.Locator, c backend.Change) error {
	if c.What != model.ChangeCancel {
		if err := b.refuseDeadLetter(ctx, l, c.What); err != nil {
			return err
		}
	}
	err := b.visible(ctx).Change(ctx, l, c)
	return withJobAdvice(err)
}

// withJobAdvice adds the calls that work in the states which err stands for. Finding out which state it is would take a search.
func withJobAdvice(err error) error {
	switch {
	case errors.Is(err, ErrNotWaiting):
		return errorf("%w: it is running, or on its way to a dead-letter queue; Abort stops it, and Replay runs a dead letter", err)
	case errors.Is(err, ErrNotFound):
		return errorf("%w; Job finds a job that has left its queue, Replay runs a dead letter, and Enqueue repeats a finished job", err)
	}
	return err
}

// refuseDeadLetter returns an error if a change of when the message runs would have no effect, because it is a dead letter. Only a consumer
// of the dead-letter queue delays one, and for that consumer it is a job like any other.
func (b *Broker) refuseDeadLetter(ctx context.Context, l backend.Locator, what model.ChangeKind) error {
	if l.Position.State == model.StateDelayed {
		return nil
	}
	m, err := b.visible(ctx).Peek(ctx, l)
	if errors.Is(err, ErrNotFound) {
		return nil // The change itself says so.
	}
	if err != nil {
		return err
	}
	if m.Position.State != model.StateReady || len(m.Deaths) == 0 {
		return nil
	}
	queue := model.DeclaredName(l.Queue)
	if matters, err := b.changeMattersIn(ctx, queue, what); matters || err != nil {
		return err
	}
	// A replayed job has deaths too. The search decides, so that an action agrees with the state that Job reports.
	filter := backend.JobFilter{ID: m.Message.ID, Seq: m.Position.Number()}
	dead, err := b.findDeadLetter(ctx, queue, filter, func(j *backend.Job) bool { return j.QueueID == m.QueueID })
	if dead == nil {
		return err
	}
	return errorf("%w: the job is a dead letter; Replay returns it to the queue %.255q", ErrPrecondition, dead.DiedIn)
}

// changeMattersIn reports whether a change of a ready dead letter has an effect in its dead-letter queue.
func (b *Broker) changeMattersIn(ctx context.Context, queue string, what model.ChangeKind) (bool, error) {
	if what == model.ChangePromote {
		return false, nil
	}
	if what == model.ChangeReschedule {
		stats, err := b.backend.QueueStats(ctx, queue)
		return stats.Consumers > 0, err
	}
	t, err := b.backend.Topology(ctx)
	if err != nil {
		return false, err
	}
	def, _ := t.Named(queue)
	return def.Priorities > 1, nil
}

// findDeadLetter returns the first dead letter in or of a queue that passes filter and accept, or nil.
func (b *Broker) findDeadLetter(ctx context.Context, queue string, filter backend.JobFilter, accept func(*backend.Job) bool) (
	*backend.Job, error,
) {
	t, err := b.askTopology(ctx)
	if err != nil {
		return nil, err
	}
	filter.States = []backend.JobState{backend.JobDead}
	var missed error
	for after := ""; ; {
		s := jobsearch.Search{
			Backend: b.visible(ctx), Topology: t, DeadLetterQueues: b.deadLetterQueuesIn(t),
			Queues: []string{queue}, Filter: filter, LiveOnly: true,
		}
		page, err := s.Find(ctx, after, 1)
		switch {
		case err != nil:
			return nil, err
		case len(page.Jobs) > 0 && accept(&page.Jobs[0]):
			return &page.Jobs[0], nil
		}
		if filter.Seq == 0 {
			missed = cmp.Or(missed, missedBy(&page))
		}
		if page.Next == "" {
			return nil, missed
		}
		after = page.Next
	}
}

// locateLiveOrDead is locate, and falls back on the dead letters of the queue.
func (b *Broker) locateLiveOrDead(ctx context.Context, queue, id string) (Locator, error) {
	l, err := b.locate(ctx, queue, id, StateUnacked)
	if !errors.Is(err, ErrNotFound) || id == "" { // an empty ID would match every dead letter
		return l, err
	}
	dead, searchErr := b.findDeadLetter(ctx, model.DeclaredName(queue), backend.JobFilter{ID: id}, func(*backend.Job) bool { return true })
	if dead == nil {
		return Locator{}, cmp.Or(searchErr, err)
	}
	return locatorAt(dead.Queue, dead.QueueID, dead.Position, dead.Origin), nil
}

// locate finds a message by ID. If the status index does not cover all messages, it prefers one in the state first.
func (b *Broker) locate(ctx context.Context, queue, id string, first State) (Locator, error) {
	t, err := b.backend.Track(ctx, queue, id, false)
	switch {
	case err != nil:
		return Locator{}, err
	case t.Position.State != 0:
		return locatorAt(queue, t.QueueID, t.Position, t.Origin), nil
	case t.KnowsAll:
		return Locator{}, ErrNotFound
	}
	m, err := b.search(ctx, queue, id, BrowseOptions{States: []State{first}})
	if errors.Is(err, ErrNotFound) || errors.Is(err, backend.ErrUnreadable) {
		m, err = b.search(ctx, queue, id, BrowseOptions{})
	}
	if err != nil {
		return Locator{}, err
	}
	return m.Locator, nil
}

// search returns the first message with an ID among those that Browse returns with opts, or ErrNotFound.
func (b *Broker) search(ctx context.Context, queue, id string, opts BrowseOptions) (*Browsed, error) {
	var unreadable error
	for m, err := range b.browse(backend.WithWanted(ctx, backend.Wanted{IDs: []string{id}}), queue, opts) {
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
