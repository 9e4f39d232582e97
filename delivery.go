package bourse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// Delivery is a message that was delivered to a consumer. The message is unacked until the consumer settles the
// delivery with Ack, AckSync, AckAndPublish, Nack, NackAfter, Reject or Release, or until its deadline passes.
//
// A delivery can be settled once. Later calls return ErrUnknownDelivery, or ErrStaleDelivery if the delivery was taken
// back because its deadline passed.
//
// AckSync and AckAndPublish wait until the result is durable; the other methods return at once. What they say is in the
// log with the next commit, and a crash before that brings the message back. Closing the subscription or the broker
// right after the call does not.
type Delivery struct {
	// The receiver may keep and change Headers, Body and the other fields. Deliveries of messages up to 4 KiB share
	// memory with their neighbours, up to 400 KiB: copy what you keep for long, strings too.
	Message

	Queue      string
	Tag        uint64    // its number on this subscription: 1, 2, 3, ...
	Deliveries int       // times it was sent to a consumer, from 1, including those that returned before the consumer took them
	Failures   int       // deliveries that failed before this one
	EnqueuedAt time.Time // when it arrived in this queue
	Deaths     []Death   // its history of deaths, newest first

	loan settlement
}

// States of a delivery, as its consumer sees them.
const (
	loanOpen uint32 = iota
	loanSettled
	loanAuto
)

// settlement is the consumer's side of a delivery, and the proposal of its verdict.
type settlement struct {
	sub      *consumer
	tag      uint64
	deadline atomic.Int64 // an instant
	slot     machine.SlotID
	state    atomic.Uint32
	left     atomic.Bool            // its credit no longer counts it, see leave
	limit    *timeLimit             // of the handler that processes it; nil: none. Set before the handler runs
	id       string                 // of the message; the receiver may change that in the delivery
	result   atomic.Pointer[string] // see SetResult; nil: none

	// The verdict, written by the goroutine that changed state from open to settled. Extend leaves it open, and has a
	// proposal of its own.
	verdict machine.Verdict
	unacked atomic.Bool // the verdict was proposed and is no ack; other goroutines may read verdict and note from then on
	at      instant     // time of the command, see publication.at
	pause   time.Duration
	note    string  // for VerdictDone the id of the message
	awaited *answer // AckSync only
}

// answer is where a caller waits until its verdict is durable.
type answer struct {
	ctx     context.Context
	outcome chan settled // capacity 1, sent by Done
}

type settled struct {
	code uint64
	err  error
}

// AppendTo implements Proposal.
func (l *settlement) AppendTo(dst []byte) []byte {
	s := l.sub
	c := machine.Settle{
		Queue: s.queue.ID, Consumer: s.id, Tag: l.tag, Slot: l.slot, Verdict: l.verdict, Pause: l.pause, Note: l.note,
	}
	if c.Verdict == machine.VerdictDone {
		c.Key = machine.KeyOf([]byte(c.Note))
	}
	c.Result = l.resultText()
	return c.AppendTo(dst, l.at)
}

// Durable implements Proposal.
func (l *settlement) Durable() bool { return l.awaited != nil }

// Patience implements storage.Impatient.
func (l *settlement) Patience() context.Context {
	if l.awaited == nil {
		return nil
	}
	return l.sub.b.guard.Shield(l.awaited.ctx)
}

// Frees implements storage.Freer.
func (l *settlement) Frees() bool { return true }

// Done implements Proposal.
func (l *settlement) Done(a Answer, err error) {
	l.sub.returned(l.tag)
	if err != nil {
		l.stay()
	}
	l.sub.credit.answered()
	if l.awaited != nil {
		l.awaited.outcome <- settled{a.Code, err}
	}
}

// propose sends the verdict to the log. The caller must have changed the state to settled.
func (l *settlement) propose(v machine.Verdict, pause time.Duration, note string, awaited *answer) error {
	var patience context.Context
	if awaited != nil {
		patience = awaited.ctx
	}
	l.leave(patience)
	err := l.send(v, pause, note, awaited)
	if err != nil {
		l.stay()
	}
	return err
}

func (l *settlement) send(v machine.Verdict, pause time.Duration, note string, awaited *answer) error {
	if l.result.Load() != nil {
		l.spareDisk()
	}
	if v == machine.VerdictAck && awaited == nil && l.result.Load() == nil {
		if log, ok := l.sub.shard.log.(*local.Log); ok {
			return l.sub.ackLate(log, l.tag, l.slot)
		}
	}
	l.verdict, l.pause, l.note, l.awaited = v, pause, machine.ClipNote(note), awaited
	l.at = l.sub.b.now()
	return l.sub.shard.log.Propose(l)
}

// known returns why the delivery cannot be settled any more, as far as that is known here.
func (l *settlement) known() error {
	if l.sub == nil {
		return ErrUnknownDelivery
	}
	switch l.state.Load() {
	case loanSettled:
		return ErrUnknownDelivery
	case loanAuto:
		return ErrAutoAck
	}
	s := l.sub
	if s.outer == nil && !s.marked.Load() {
		return nil
	}
	var ended error
	if s.outer != nil { // the part may learn of it later
		s.outer.mu.Lock()
		ended = s.outer.ended
		s.outer.mu.Unlock()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ended == nil {
		ended = s.ended
	}
	switch {
	case errors.Is(ended, ErrClosed):
		return ErrUnknownDelivery
	case errors.Is(ended, errCutOff):
		return ErrStaleDelivery
	case ended != nil:
		return ended
	case l.tag <= s.ackedTo:
		return ErrUnknownDelivery
	}
	if why := s.stale[l.tag]; why == byAbort {
		return errAbortedDelivery
	} else if why != notWithdrawn {
		return ErrStaleDelivery
	}
	return nil
}

// settle settles the delivery, once.
func (d *Delivery) settle(op string, v machine.Verdict, pause time.Duration, note string, awaited *answer) error {
	if err := d.loan.settle(v, pause, note, awaited); err != nil {
		return d.describe(op, err)
	}
	return nil
}

// settle settles the delivery, once. If it returns nil, the verdict will be in the log before the end of the
// subscription.
func (l *settlement) settle(v machine.Verdict, pause time.Duration, note string, awaited *answer) error {
	if l.sub == nil {
		return ErrUnknownDelivery
	}
	whole, _ := l.sub.whole()
	whole.verdicts.enter()
	defer whole.verdicts.leave()
	if err := l.known(); err != nil {
		return l.tooLate(err)
	}
	if !l.state.CompareAndSwap(loanOpen, loanSettled) {
		return ErrUnknownDelivery
	}
	if err := l.propose(v, pause, note, awaited); err != nil {
		l.state.Store(loanOpen) // nothing was proposed
		return err
	}
	if v != machine.VerdictAck && v != machine.VerdictDone {
		l.unacked.Store(true)
	}
	return nil
}

// takenBack says why the queue has ended the delivery, if it has.
func (l *settlement) takenBack() withdrawal {
	if !l.sub.marked.Load() {
		return notWithdrawn
	}
	l.sub.mu.Lock()
	defer l.sub.mu.Unlock()
	return l.sub.stale[l.tag]
}

// settleRemoved settles a delivery if its message was cancelled or aborted, so that its group need not wait for the deadline.
func (l *settlement) settleRemoved() {
	if l.takenBack().removed() {
		l.sub.endHold(l.tag)
	}
}

func (d *Delivery) describe(op string, err error) error {
	return errorf("%s delivery %d of %.255q: %w", op, d.Tag, d.Queue, err)
}

// Redelivered reports whether the message was delivered before, to this or to another consumer.
func (d *Delivery) Redelivered() bool { return d.Deliveries > 1 }

// Deadline is when the message returns to its queue unless the delivery is settled or extended, as the broker's clock
// shows it.
func (d *Delivery) Deadline() time.Time {
	if d.loan.sub == nil {
		return time.Unix(0, 0)
	}
	b := d.loan.sub.b
	b.clock.Correction()
	return b.clock.TimeOf(instant(d.loan.deadline.Load()))
}

// ends is Deadline on the time of timekeeper.Now, which no correction of the clock changes.
func (d *Delivery) ends() time.Time {
	return time.Unix(0, d.loan.deadline.Load()-int64(d.loan.sub.b.clock.Skew()))
}

// Epoch is a fencing token for the effects of a consumer outside of the broker. It is 0 unless
// Queue.SingleActiveConsumer is set.
//
// All deliveries of a subscription have the same epoch. A subscription that becomes active later has a higher one, also
// after a crash, a restart, or deleting and declaring the queue again. So a resource can remember the highest epoch
// that it has seen, and refuse requests with a lower one. It is then safe from a consumer that was replaced and does
// not know it yet. The broker does the same: if such a consumer settles its deliveries the error is ErrStaleDelivery or
// ErrUnknownDelivery, and nothing changes.
func (d *Delivery) Epoch() uint64 {
	if d.loan.sub == nil {
		return 0
	}
	return d.loan.sub.epoch.Load()
}

// Ack says that the message is done, and removes it.
func (d *Delivery) Ack() error { return d.settle("ack", machine.VerdictAck, 0, "", nil) }

// AckSync is Ack, and returns when that is durable: the message will not come back, whatever crashes. If the delivery
// had been taken back before, the error is certain to be ErrStaleDelivery.
//
// If ctx ends while the ack is on its way the error matches ErrUnknownOutcome. If it ends earlier, before the call or
// before the log has room, the error matches only ctx.Err(). Then nothing was sent to the log, and the delivery can
// still be settled.
func (d *Delivery) AckSync(ctx context.Context) error {
	return d.settleSync(ctx, "ack", machine.VerdictAck, "")
}

// settleSync settles the delivery and waits until that is durable.
func (d *Delivery) settleSync(ctx context.Context, op string, v machine.Verdict, note string) error {
	if err := ctx.Err(); err != nil {
		return d.describe(op, err)
	}
	awaited := &answer{ctx, make(chan settled, 1)}
	if err := d.settle(op, v, 0, note, awaited); err != nil {
		return err
	}
	a, known := chans.Await(ctx, awaited.outcome)
	if !known {
		return d.describe(op, errorf("%w: %w", ErrUnknownOutcome, ctx.Err()))
	}
	return d.outcome(op, a)
}

func (d *Delivery) outcome(op string, a settled) error {
	switch {
	case a.err != nil:
		return d.describe(op, a.err)
	case a.code == machine.AnswerStale:
		return d.describe(op, ErrStaleDelivery)
	case a.code == machine.AnswerGone:
		return d.describe(op, ErrQueueGone)
	}
	return nil
}

// Nack says that the delivery failed. The message is ready again after the pause of Queue.Retry, at its old place or at
// the end of its level (see Backoff.AtTail). If that was one failure more than Queue.MaxRetries allows it is dead.
func (d *Delivery) Nack() error { return d.settle("nack", machine.VerdictNack, -1, "", nil) }

// NackAfter is Nack with this pause instead of that of Queue.Retry, at most MaxDelay.
func (d *Delivery) NackAfter(pause time.Duration) error {
	if err := checkPause("pause", pause); err != nil {
		return d.describe("nack", err)
	}
	return d.settle("nack", machine.VerdictNack, pause, "", nil)
}

// Reject says that the message must not be tried again. It is dead, and goes where Queue.DeadLetter says. Its history
// keeps the reason, up to 255 bytes.
func (d *Delivery) Reject(reason string) error {
	return d.settle("reject", machine.VerdictReject, 0, reason, nil)
}

// Release returns the message without a failure. It is ready at its old place, at once or after a time of at most
// MaxDelay.
func (d *Delivery) Release(after time.Duration) error {
	if err := checkPause("after", after); err != nil {
		return d.describe("release", err)
	}
	return d.settle("release", machine.VerdictRelease, after, "", nil)
}

// Extend moves the deadline of the delivery to by from now, at most MaxAckDeadline. The ctx of a Handler that processes
// it ends then, too, unless WorkOptions.Timeout ends it earlier. Extend may be called any number of times until the
// delivery is settled.
func (d *Delivery) Extend(by time.Duration) error {
	if by <= 0 || by > MaxAckDeadline {
		return d.describe("extend", engine.Invalid("by", "%v, must be more than 0 and at most %v", by, MaxAckDeadline))
	}
	if err := d.extend(by); err != nil {
		return d.describe("extend", err)
	}
	return nil
}

// extend reads none of the fields that belong to the receiver, which may be changing them.
func (d *Delivery) extend(by time.Duration) error {
	if err := d.loan.known(); err != nil {
		return err
	}
	return d.proposeExtension(by)
}

func (d *Delivery) proposeExtension(by time.Duration) error {
	e := &extending{loan: &d.loan, by: by}
	if err := d.loan.sub.shard.log.Propose(e); err != nil {
		return err
	}
	d.loan.deadline.Store(int64(e.until))
	d.loan.limit.move(d.ends())
	return nil
}

// extending is the proposal of an Extend.
type extending struct {
	loan  *settlement
	by    time.Duration
	until instant // set by AppendTo
}

// AppendTo implements Proposal.
func (e *extending) AppendTo(dst []byte) []byte {
	l, now := e.loan, e.loan.sub.b.now()
	e.until = now + instant(e.by)
	return machine.Settle{
		Queue: l.sub.queue.ID, Consumer: l.sub.id, Tag: l.tag, Slot: l.slot, Verdict: machine.VerdictExtend, Pause: e.by,
	}.AppendTo(dst, now)
}

// Durable implements Proposal.
func (e *extending) Durable() bool { return false }

// Done implements Proposal. If the delivery ended before the log had the extension, the handler's ctx ends now. Extend
// has already moved its end, because the old one might have come before this answer. Cancel is the
// exception: it lets the handler finish.
func (e *extending) Done(a Answer, err error) {
	if err != nil || a.Code != machine.AnswerOK && !e.loan.takenBack().removed() {
		e.loan.limit.expire(0)
	}
}

func checkPause(field string, d time.Duration) error {
	if d < 0 || d > MaxDelay {
		return &InvalidError{Field: field, Reason: fmt.Sprintf("%v, must be 0 to %v", d, time.Duration(MaxDelay))}
	}
	return nil
}

// Acks whose caller does not wait go into the log together, because a record for each would cost as much as the
// message. The first ack proposes a record with room for more, and later ones fill that room until the log writes it.
// So an ack is in the log no later than it would be alone, and before everything that was proposed after it. A consumer
// that acks and then publishes finds the room in the queue that the ack has made.

// Acks whose callers do not wait: many of them share one record in the log.

// acks are the unwritten acks of a subscription. The zero value is ready for use.
type acks struct {
	mu     sync.Mutex // guards below, and the records; leaf lock
	open   *ackRecord // proposed and not written yet; nil: none
	room   int        // bytes for acks in the next record
	idle   []*ackRecord
	fences uint64 // calls of fence
}

// fence puts later acks into the log behind all that was proposed so far.
func (a *acks) fence() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = nil
	a.fences++
}

const (
	leastAckRoom = 16 // any ack, and usually four, in no more log than a single one would take
	idleAcks     = 4
)

// ackRecord is the proposal of several acks.
type ackRecord struct {
	sub  *consumer
	turn uint64 // counts its uses; guarded by acks.mu, as are the fields below
	open bool   // it can still be filled
	room int
	last uint64 // tag of the ack before
	list []byte
}

// add puts an ack into the record, if there is room.
func (r *ackRecord) add(tag uint64, slot machine.SlotID) bool {
	n := len(r.list)
	if r.list = machine.AppendAck(r.list, tag, r.last, slot); len(r.list) > r.room {
		r.list = r.list[:n]
		return false
	}
	r.last = tag
	return true
}

// ackLate puts an ack into the log whose caller does not wait.
func (s *consumer) ackLate(log *local.Log, tag uint64, slot machine.SlotID) error {
	a := &s.acks
	a.mu.Lock()
	if r := a.open; r != nil {
		if r.add(tag, slot) {
			a.mu.Unlock()
			return nil
		}
		a.open, a.room = nil, min(4*r.room, machine.MostAckRoom)
	}
	r := a.takeLocked(s)
	turn, fences := r.turn, a.fences
	r.add(tag, slot) // one fits
	a.mu.Unlock()
	err := log.Propose(r)
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err != nil:
		a.putLocked(r)
	case r.turn == turn && r.open && a.fences == fences: // otherwise it may have been written, and used again
		a.open = r
	}
	return err
}

func (a *acks) takeLocked(s *consumer) *ackRecord {
	r := &ackRecord{sub: s}
	if n := len(a.idle); n > 0 {
		r, a.idle = a.idle[n-1], a.idle[:n-1]
	}
	r.turn++
	r.open, r.room, r.last, r.list = true, max(a.room, leastAckRoom), 0, r.list[:0]
	return r
}

func (a *acks) putLocked(r *ackRecord) {
	if len(a.idle) < idleAcks {
		a.idle = append(a.idle, r)
	}
}

// AppendTo implements Proposal.
func (r *ackRecord) AppendTo(dst []byte) []byte {
	return machine.AppendAcks(dst, 0, r.sub.queue.ID, r.sub.id, nil, r.room)
}

// Seal implements storage.Sealer.
func (r *ackRecord) Seal(data []byte) {
	now := r.sub.b.now()
	a := &r.sub.acks
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open == r {
		a.open = nil
	}
	r.open = false
	if len(r.list) < r.room/8 {
		a.room = r.room / 4
	}
	machine.AppendAcks(data[:0], now, r.sub.queue.ID, r.sub.id, r.list, r.room)
}

// Durable implements Proposal.
func (r *ackRecord) Durable() bool { return false }

// Frees implements storage.Freer.
func (r *ackRecord) Frees() bool { return true }

// Done implements Proposal.
func (r *ackRecord) Done(Answer, error) {
	if o, _ := r.sub.whole(); o.merged.Load() != nil {
		for tag := range (machine.AckList{List: r.list}).All {
			r.sub.returned(tag)
		}
	}
	r.sub.credit.answered()
	a := &r.sub.acks
	a.mu.Lock()
	defer a.mu.Unlock()
	a.putLocked(r)
}

// SetResult leaves up to MaxResultBytes for Broker.Status. It copies result, which replaces an earlier one. The result is
// stored in the same commit as the ack of this delivery: by Ack, AckSync, AckAndPublish, Inbox.Done, or a Handler that
// returns nil. Subscription.AckUpTo and all other verdicts drop it.
//
// While publishes get ErrDiskFull the ack is stored without its result, because acks are what frees the disk.
// Options.Logger is told, at most once a minute.
//
// Errors: an *InvalidError if result is too long or the queue has no Queue.Status; those of Ack if the delivery is over.
func (d *Delivery) SetResult(result []byte) error {
	err := d.loan.known()
	switch s := d.loan.sub; {
	case err != nil:
	case len(result) > MaxResultBytes:
		err = engine.Invalid("result", "has %d bytes, the limit is %d", len(result), MaxResultBytes)
	case cmp.Or(s.shard.base, s.shard).settingsOr(s.queue).Status.Window == 0:
		err = errNoStatus
	}
	if err != nil {
		return d.describe("set the result of", err)
	}
	text := string(result)
	d.loan.result.Store(&text)
	return nil
}

// spareDisk drops the result if the disk is full. Results can be larger than the messages that their acks free.
func (l *settlement) spareDisk() {
	s := l.sub.shard
	if !s.scarce() {
		return
	}
	l.result.Store(nil)
	if minute := 1 + int64(s.b.now()/instant(time.Minute)); s.resultsDropped.Swap(minute) != minute {
		s.b.log.Warn("jobs are acked without their results, since the disk is full", "queue", l.sub.queue.WholeName())
	}
}

func (l *settlement) resultText() string {
	if text := l.result.Load(); text != nil {
		return *text
	}
	return ""
}

// AckAndPublish acks the message and publishes ms in one commit: both happen, or neither. It returns when that is
// durable.
//
// Errors:
//
//   - ErrStaleDelivery: the delivery was taken back before, and nothing is published.
//   - An *AtomicError, see PublishAtomic: a message was refused. Nothing is acked, and the delivery can be tried again
//     or settled in another way.
//   - ErrNotAtomic: the messages go to a log other than that of this delivery's queue, or this message is in memory
//     only and they are not.
//   - ErrUnknownOutcome: both have happened, or neither, and then the message is redelivered.
//
// The acked message may itself be among ms, unchanged or changed: to process it again later, or to return it to the
// queue where it died. See Message and Dedup.
func (d *Delivery) AckAndPublish(ctx context.Context, ms ...Message) error {
	l := &d.loan
	err := l.tooLate(l.known())
	if err == nil && !l.state.CompareAndSwap(loanOpen, loanSettled) {
		err = ErrUnknownDelivery
	}
	if err != nil {
		return d.describe("ack and publish", err)
	}
	l.leave(ctx)
	ack := atomicAck{replica: l.sub.shard, messageID: l.id, settle: machine.Settle{
		Queue: l.sub.queue.ID, Consumer: l.sub.id, Tag: l.tag, Slot: l.slot, Result: l.resultText(),
	}}
	for _, death := range d.Deaths {
		ack.diedIn = append(ack.diedIn, death.Queue)
	}
	if err = l.sub.b.publishAtomic(ctx, plainMessages(ms), &ack); err == nil {
		l.sub.returned(l.tag)
		return nil
	}
	l.stay()
	var refused *AtomicError
	over := errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrStaleDelivery) || errors.Is(err, ErrQueueGone)
	if errors.As(err, &refused) || !over {
		l.state.Store(loanOpen) // nothing was said
	}
	return d.describe("ack and publish", err)
}
